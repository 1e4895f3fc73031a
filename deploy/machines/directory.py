"""What the directories of `grapevine apply` and `setup` share: secrets, defaults and members' files.

DIR/password, member-password   made once
DIR/tls/                        made once; no member can read ca.key
DIR/environment                 optional: the nodes' environment variables
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

from client.login import MEMBER_PASSWORD_FILE
from deploy.drop_in.preset import preset_beside
from deploy.local.access.certificates import make_authority
from deploy.local.access.password import empty_password_notice, make_password, password_file, read_password
from deploy.local.access.tls_files import ca_file, tls_directory
from deploy.machines.certificates import update_authority
from deploy.machines.layout import Member, seeds_of
from deploy.machines.member_config import member_config, taken_ports
from deploy.spec.plan import PROXY_PORT, PlanError
from deploy.spec.proxy_port import DATABASES, DATABASES_LIMIT, USUAL_PORT
from deploy.spec.settings import SharedSettings
from node.config.config import Config
from node.config.config_file import read_typed, replace_file
from router.proxy.config_set import conflict_of

ENVIRONMENT_FILE: Final = "environment"
GOSSIP_KEYS: Final = "gossip.keys"
OLD_PASSWORD_FILE: Final = "old-password"
EARLIER_USERS_FILE: Final = "earlier-users.json"
OWN_NAMES: Final = frozenset(
    {
        ".gitignore",
        EARLIER_USERS_FILE,
        ENVIRONMENT_FILE,
        MEMBER_PASSWORD_FILE,
        OLD_PASSWORD_FILE,
        password_file(Path()).name,
        tls_directory(Path()).name,
    }
)


def default_settings(shared: Config, members: Sequence[Member], *, drop_in: bool) -> list[str]:
    """The port for plain clients, and room to spread any database, unless `shared` decides them."""
    room = [] if DATABASES_LIMIT in shared.given else [f"{DATABASES_LIMIT}={DATABASES}"]
    if drop_in:
        if conflict := conflict_of(shared, "drop-in"):
            raise PlanError(conflict)
        return [*room, *preset_beside(SharedSettings(shared.shared()))]
    if PROXY_PORT in shared.given or conflict_of(shared, PROXY_PORT):
        return room

    taken = taken_ports(members)
    taken |= {shared.integer(name) for name in shared.given if name.endswith("-port") and name != "http-port"}
    taken |= {shared.integer("http-port") + each.index for each in members}
    port = next(port for port in range(USUAL_PORT, 0, -1) if port not in taken)
    return [*room, f"{PROXY_PORT}={port}"]


def refuse_other_files(directory: Path, expected: Collection[str]) -> None:
    """Raises PlanError unless a new cluster can have this directory for itself."""
    for each in directory.glob("*"):
        if each.name not in OWN_NAMES and each.name not in expected:
            raise PlanError(f"{directory} has other files, such as {each.name}: choose another name")


def check_secrets(directory: Path, *, needs_ca_key: bool = True) -> None:
    """Refuses to run if a secret is missing. A new one would lock machines out of the running cluster."""
    keys = tls_directory(directory)
    ca_key = [keys / "ca.key"] if needs_ca_key else []
    for file in (password_file(directory), ca_file(directory), *ca_key, keys / GOSSIP_KEYS):
        if not file.exists() or not read_typed(file).strip():
            raise PlanError(
                f"{file} is missing or empty: restore it, or choose another name for a new cluster"
            )


def keep_secrets(directory: Path, *, is_new: bool, renew: bool) -> list[str]:
    """Makes the secrets that a new cluster lacks, and renews the CA if it is due. Returns notes."""
    notice = empty_password_notice(directory, replaced=True)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    directory.chmod(0o700)
    replace_file(directory / ".gitignore", b"# This directory holds secrets.\n*\n")

    make_password(directory)
    if is_new:  # an existing cluster keeps its login
        make_password(directory, MEMBER_PASSWORD_FILE)
    make_authority(directory)
    return [*filter(None, [notice]), *update_authority(directory, renew=renew and not is_new)]


def files_of(directory: Path, host: str, members: Sequence[Member], shared: Config) -> dict[str, bytes]:
    """What this host has in /etc/grapevine besides its certificate, by name."""
    password = read_password(directory)
    own = read_password(directory, MEMBER_PASSWORD_FILE)
    here = [each for each in members if each.host == host]
    texts = {each.config_name: member_config(each, seeds_of(members), password, shared, own) for each in here}

    if any(each.kind == "node" for each in here):  # on another host, that file may be a drop-in's
        typed = directory / ENVIRONMENT_FILE
        texts[ENVIRONMENT_FILE] = _for_systemd(read_typed(typed)) if typed.exists() else ""

    files = {name: text.encode(errors="surrogateescape") for name, text in texts.items()}
    return files | {GOSSIP_KEYS: (tls_directory(directory) / GOSSIP_KEYS).read_bytes()}


def write_files(target: Path, files: Mapping[str, bytes]) -> None:
    """Replaces the earlier ones. The folder itself stays, because running containers have it mounted."""
    target.mkdir(mode=0o700, exist_ok=True)
    for pattern in ("*.conf", "app[.-]*", ENVIRONMENT_FILE):
        for former in target.glob(pattern):
            if former.name not in files:
                former.unlink()
    for name, content in files.items():
        replace_file(target / name, content)


def _for_systemd(environment: str) -> str:
    """systemd ignores a line of a shell's `export NAME=VALUE`, which is how AWS shows its credentials."""
    return re.sub(r"(?m)^[ \t]*export[ \t]+(?=\w+=)", "", re.sub(r"\r\n?", "\n", environment))
