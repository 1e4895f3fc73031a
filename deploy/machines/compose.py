"""The Compose file of a cluster on one host. No I/O.

Each container has a fixed address, so that the certificate can name it and members find each other after
`docker compose down`.
"""

from collections.abc import Sequence
from typing import Final

from deploy.installed import INSTALLED
from deploy.machines.layout import CONTAINERS, Member
from node.version import GRAPEVINE_VERSION

_HEAD: Final = """\
# Written by grapevine setup. Put your own changes into compose.override.yaml.
x-member: &member
  image: ${{GRAPEVINE_IMAGE:-grapevine:{version}}}
  pull_policy: never  # `make image` builds it; no registry has it
  restart: unless-stopped  # grapevine restart relies on this
  stop_grace_period: 10m  # a node may save its data first
  group_add: [{groups}]  # may read the keys; with a rootless engine, their group is 0
  env_file: ./{files}/environment
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

networks:
  default:
    ipam:
      config:
        - subnet: {subnet}

services:
"""
_SERVICE: Final = """\
  {member.name}:
    <<: *member
    command: [grapevine, {member.kind}, --config, {installed}/{member.config_name}, --dir, /data]
    volumes: ["./{files}:{installed}:ro,z", "{member.name}:/data"]
    networks: {{default: {{ipv4_address: {member.address.host}}}}}
"""


def compose_file(members: Sequence[Member], subnet: str, group_id: int, proxy_port: int = 0) -> str:
    """The text of compose.yaml. `group_id`: the group of the files that the containers read."""
    groups = ", ".join(f'"{each}"' for each in sorted({0, group_id}))
    text = _HEAD.format(version=GRAPEVINE_VERSION, groups=groups, subnet=subnet, files=CONTAINERS)
    for member in members:
        text += _SERVICE.format(member=member, installed=INSTALLED, files=CONTAINERS)
        if member.kind == "router":
            ports = (f'"127.0.0.1:{port}:{port}"' for port in (member.address.port, proxy_port) if port)
            text += f"    ports: [{', '.join(ports)}]\n"
    return text + "\nvolumes:\n" + "".join(f"  {member.name}:\n" for member in members)
