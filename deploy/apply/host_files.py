"""Writes what each host needs into the cluster's directory, beside the secrets (machines/directory.py).

DIR/HOST/address    its IP address
DIR/HOST/units      a line for each process: its unit, and a digest of what it reads only at its start
DIR/HOST/wheel      the wheel's name and digest
DIR/HOST/etc/       for /etc/grapevine

A host's folder stays until the host has been cleared, so that a later run knows what the file has lost.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from client.topology import Address
from deploy.apply.cluster_file import WHEELS, ClusterFile
from deploy.apply.parameter_drift import can_reload, start_lines
from deploy.apply.rotation import old_password_line
from deploy.local.access.password import password_file, read_password
from deploy.machines.certificates import certify_machine
from deploy.machines.directory import (
    ENVIRONMENT_FILE,
    GOSSIP_KEYS,
    check_secrets,
    files_of,
    keep_secrets,
    refuse_other_files,
    write_files,
)
from deploy.machines.layout import Member
from deploy.machines.member_config import APP_CONFIG
from deploy.spec.plan import PlanError
from node.config.config_file import read_password_file, replace_file

DEPLOY: Final = Path(__file__).parents[1]
TEMPLATES: Final = {"node": DEPLOY / "grapevine@.service", "router": DEPLOY / "grapevine-router@.service"}
DIGEST_CHARS: Final = 16
_DESCRIPTIONS: Final = ("address", "units", "wheel")
_OF_LISTENERS: Final = re.compile(
    rb"(?m)^(?:(?:[a-z-]+-)?port|router-local-config|unixsocket(?:group)?) .*\n"
)


@dataclass(frozen=True, slots=True)
class HostFolder:
    """What an earlier run has written for a host. `digests`: by unit, and the first router comes first."""

    path: Path
    address: str
    digests: Mapping[str, str]

    @property
    def router(self) -> Address:
        return Address(self.address, port_of(next(iter(self.digests))))

    @property
    def has_nodes(self) -> bool:
        return any(map(is_node, self.digests))


def port_of(unit: str) -> int:
    return int(unit.removesuffix(".service").partition("@")[2])


def is_node(unit: str) -> bool:
    return unit.startswith("grapevine@")


def host_folders(directory: Path) -> dict[str, HostFolder]:
    """By host. Raises OSError."""
    folders = {}
    for units in sorted(directory.glob("*/units")):
        lines = (line.partition(" ") for line in units.read_text().splitlines())
        address = units.with_name("address").read_text().strip()
        folders[units.parent.name] = HostFolder(
            units.parent, address, {unit: rest for unit, _, rest in lines}
        )
    return folders


def files_without_secrets(folder: Path) -> dict[str, bytes]:
    """What a script needs to compare a host with its folder, by name. Raises OSError.

    `digests` has a line for each file of etc/, as from sha256sum, and `keys` one for each gossip key.
    The configuration files have only the lines that say where a process listens.
    """
    files = {each.name: each.read_bytes() for each in folder.iterdir() if each.name in _DESCRIPTIONS}
    etc = _files_in_etc(folder)

    files["digests"] = b"".join(_checksum_line(content, name) for name, content in etc.items())
    keys = etc.get(GOSSIP_KEYS, b"").split(b"\n")
    files["keys"] = b"".join(_checksum_line(key, "-") for key in keys if key and not key.startswith(b"#"))

    for name, content in etc.items():
        if name.endswith(".conf"):
            files[f"etc/{name}"] = b"".join(_OF_LISTENERS.findall(content))
    return files


def files_to_install(folder: Path, wheel: Path | None) -> dict[str, bytes]:
    """What provision.sh needs besides those, by name. Raises OSError."""
    files = {f"etc/{name}": content for name, content in _files_in_etc(folder).items()}
    return files | ({wheel.name: wheel.read_bytes()} if wheel else {})


def _files_in_etc(folder: Path) -> dict[str, bytes]:
    return {each.name: each.read_bytes() for each in sorted(folder.glob("etc/[!.]*"))}


def _checksum_line(content: bytes, name: str) -> bytes:
    return f"{hashlib.sha256(content).hexdigest()}  {name}\n".encode()


def write_hosts(file: ClusterFile, directory: Path, password: str = "", *, renew: bool = False) -> list[str]:
    """Writes the folders of the file's hosts, and the secrets if they are missing. Returns notes.

    Args:
        directory: the file's, or a copy of it.
        password: for a new cluster without `password-file`; '' for a random one.
    Raises:
        PlanError, OSError
    """
    is_new = not host_folders(directory)
    if is_new:
        refuse_other_files(directory, file.layout.hosts)
    else:
        check_secrets(directory, needs_ca_key=False)  # a fetched directory may lack it
    _keep_password(file, directory, password, is_new=is_new)
    notes = keep_secrets(directory, is_new=is_new, renew=renew)

    wheel = f"{file.wheel.name} {short_digest(file.wheel.read_bytes())}" if file.wheel else ""
    for host in file.layout.hosts:
        folder = directory / host
        folder.mkdir(mode=0o700, exist_ok=True)
        for older in (*folder.glob(WHEELS), *folder.glob("*.service"), *folder.glob("provision")):
            older.unlink()  # of grapevine setup, before 0.13

        here = [each for each in file.members if each.host == host]
        address = here[0].address.host
        files = {**files_of(directory, host, file.members, file.shared), **file.app_files.get(host, {})}
        for each in here:
            files[each.config_name] += old_password_line(directory)
        write_files(folder / "etc", files)
        notes += certify_machine(
            directory, folder / "etc", [address, *file.layout.tls_names, host], renew=renew
        )

        units = "".join(f"{each.unit} {_start_digest(each, files, wheel)}\n" for each in here)
        for name, text in (("address", f"{address}\n"), ("wheel", f"{wheel}\n"), ("units", units)):
            replace_file(folder / name, text.encode())
    return notes


def _keep_password(file: ClusterFile, directory: Path, otherwise: str, *, is_new: bool) -> None:
    kept = read_password(directory)
    given = ""
    if file.password_file and (file.password_file.exists() or not kept):
        given = read_password_file(file.password_file)
        if not given:
            raise PlanError(f"password-file {file.password_file} is empty")

    if given and given != kept and not is_new:
        raise PlanError(
            f"password-file is for the first run, and the cluster's password is in"
            f" {password_file(directory)}: delete that line. --rotate password then changes the password"
        )
    if is_new and (password := given or kept or otherwise):
        directory.mkdir(mode=0o700, exist_ok=True)
        replace_file(password_file(directory), f"{password}\n".encode(errors="surrogateescape"))


def _start_digest(member: Member, files: Mapping[str, bytes], wheel: str) -> str:
    """What a running process can reload is left out: certificates, gossip keys, users and most parameters."""
    text = files[member.config_name]
    also = ENVIRONMENT_FILE if member.kind == "node" else APP_CONFIG
    parts = (
        start_lines(text),
        b"" if can_reload(text) else files[GOSSIP_KEYS],
        files.get(also, b""),
        TEMPLATES[member.kind].read_bytes(),
        wheel.encode(),
    )
    return short_digest(b"\0".join(parts))


def short_digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:DIGEST_CHARS]


def write_targets(file: ClusterFile, left_out: Collection[str]) -> Path | None:
    """Lists the members' `http-port` for Prometheus's `file_sd_configs`, except on the hosts `left_out`.

    The list lies beside the file, because Prometheus may not enter the directory of the secrets.
    """
    path = file.path.with_suffix(".targets.json")
    if not (first := file.shared.integer("http-port")):
        if path.exists():
            replace_file(path, b"[]\n")
        return None

    members = (each for each in file.members if each.host not in left_out)
    targets = [str(Address(each.address.host, first + each.index)) for each in members]
    is_new = not path.exists()
    replace_file(path, json.dumps([{"targets": targets}], indent=1).encode() + b"\n")
    if is_new:
        path.chmod(0o644)
    return path
