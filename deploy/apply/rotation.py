"""Takes the secrets in a cluster's directory through a rotation. A run then gives the hosts each stage.

    password, old-password    OLD  ->  NEW and OLD  ->  NEW
    tls/gossip.keys           OLD  ->  OLD, NEW  ->  NEW, OLD  ->  NEW

The files tell the stage, so the same command goes on after an interruption.
"""

from __future__ import annotations

import secrets
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from client.resp import as_bytes
from deploy.apply.facts import GOSSIP_KEY, PASSWORD
from deploy.apply.user_drift import OLD_PASSWORD_MARK
from deploy.local.access.certificates import KEY_BYTES
from deploy.local.access.password import new_password, password_file, read_password, write_password
from deploy.local.access.tls_files import tls_directory
from deploy.machines.directory import GOSSIP_KEYS, OLD_PASSWORD_FILE, check_secrets
from deploy.spec.plan import PlanError
from gossip.sealing import Keyring, KeyringError
from node.acl.rules import password_digest
from node.config.config import Config
from node.config.config_file import read_typed, replace_file, split_rules

_ACCEPTS: Final = "# Rotation, stage 1 of 3: the members accept the new key.\n"
_USES: Final = "# Rotation, stage 2 of 3: the members use the new key.\n"


@dataclass(frozen=True, slots=True)
class Rotation:
    """What the options ask for. The methods raise PlanError or OSError.

    Attributes:
        secret: PASSWORD, GOSSIP_KEY or ''.
        retires: the old password ends.
    """

    secret: str = ""
    retires: bool = False
    _password: str = field(default_factory=new_password, repr=False)
    _key: bytes = field(default_factory=lambda: secrets.token_bytes(KEY_BYTES), repr=False)

    def begin(self, directory: Path, last: Config | None) -> None:
        """Writes the first stage, unless a rotation has begun. `last`: a member's file from the last run."""
        if self.retires:
            password_file(directory, OLD_PASSWORD_FILE).unlink(missing_ok=True)
        if not self.secret:
            return
        if last is None:
            raise PlanError("--rotate: there is no cluster yet, and a new one gets new secrets")

        check_secrets(directory, needs_ca_key=False)
        if self.secret == PASSWORD:
            self._add_password(directory, last)
        elif not _stage(directory):
            _write_keys(directory, _ACCEPTS, *gossip_keys(directory).keys, self._key)

    def _add_password(self, directory: Path, last: Config) -> None:
        """A password that the user has written into the directory is the new one."""
        if last.text("masterauth") == last.text("requirepass"):
            raise PlanError(
                "the members log in with the clients' password: first give them their own login"
                " (docs/operate/security.md)"
            )
        if any(_has_own_password(each) for each in last.user_lines):
            raise PlanError("the file's line for the user default has passwords: change them there")

        old = read_password(directory, OLD_PASSWORD_FILE)
        if not old:
            write_password(directory, old := last.text("requirepass"), OLD_PASSWORD_FILE)
        if read_password(directory) == old:
            write_password(directory, self._password)

    def advance(self, directory: Path) -> bool:
        """Call it when all members have the present gossip keys. Returns whether it has written others."""
        if self.secret != GOSSIP_KEY or not (stage := _stage(directory)):
            return False

        keys = gossip_keys(directory).keys
        if stage == _ACCEPTS:
            _write_keys(directory, _USES, keys[-1], *keys[:-1])
        else:
            _write_keys(directory, "", keys[0])
        return True


def _has_own_password(line: str) -> bool:
    name, *rules = split_rules(line)
    return name == "default" and any(each.startswith((">", "#")) for each in rules)


def old_password_line(directory: Path) -> bytes:
    """For the members' files, so that a later run knows that password. Raises OSError."""
    old = read_password(directory, OLD_PASSWORD_FILE)
    return f"{OLD_PASSWORD_MARK}{password_digest(as_bytes(old))}\n".encode() if old else b""


def unfinished_rotations(directory: Path) -> list[str]:
    """What the user has yet to do. Raises OSError."""
    lines = []
    if read_password(directory, OLD_PASSWORD_FILE):
        lines.append(
            f"the old password still works. When all clients have the one in {password_file(directory)},"
            " run grapevine apply --retire-password"
        )
    if _stage(directory):
        lines.append(f"the old gossip key still works: run grapevine apply --rotate {GOSSIP_KEY}")
    return lines


def gossip_keys(directory: Path) -> Keyring:
    """Raises PlanError or OSError."""
    try:
        return Keyring.parse(read_typed(_key_file(directory)))
    except KeyringError as error:
        raise PlanError(f"{_key_file(directory)}: {error}") from None


def _key_file(directory: Path) -> Path:
    return tls_directory(directory) / GOSSIP_KEYS


def _stage(directory: Path) -> str:
    text = read_typed(_key_file(directory))
    return next((each for each in (_ACCEPTS, _USES) if text.startswith(each)), "")


def _write_keys(directory: Path, stage: str, *keys: bytes | None) -> None:
    replace_file(_key_file(directory), (stage + Keyring(keys).as_text()).encode())
