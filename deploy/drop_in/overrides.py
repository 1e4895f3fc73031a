"""Ends what commands have changed, so that a drop-in's cold start gives what Redis gives with its redis.conf.

A 0.12 drop-in let such changes last, and its owner may rely on them. So the first start that finds no
DIR/overrides.json keeps them. Each ends when a command or an edit next changes it, or when it is in the file.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.call import call_ok
from client.login import MEMBER_USER, WAY_BACK_PREFIX
from client.settings import DECIDE_MS
from deploy.local.companion import Companion
from deploy.local.member_states import decided_settings
from deploy.local.resizing import answering_port
from deploy.spec.edits import belongs_in_file
from deploy.spec.settings import DEFAULT_USER, USER, by_key, key_of
from deploy.spec.users import config_of_members, configured_users, keeps_out, stored_users
from gossip.state import replace_file
from node.acl.users import DEFAULT
from node.config.config_file import split_rules
from node.config.json_record import read_json_record, write_json_record
from node.config.siblings import RESUMES_LOG
from router.conf_record import read_conf_record

if TYPE_CHECKING:
    from deploy.local.launched import Launched
    from deploy.spec.plan import ClusterPlan

OVERRIDES_FILE: Final = "overrides.json"
FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class Overrides:
    """The content of DIR/overrides.json.

    Attributes:
        kept: the stored settings and users that outlast a cold start, by key. None: all of them do.
        replaced: by key, the settings in cluster.json before CONFIG SET put another one there.
    """

    kept: dict[str, str] | None = None
    replaced: dict[str, list[str]] = field(default_factory=dict)

    def lasting(self, settings: Sequence[str]) -> tuple[str, ...]:
        """The settings without the effects of CONFIG SET."""
        others = (each for each in settings if key_of(each) not in self.replaced)
        return (*others, *(each for former in self.replaced.values() for each in former))


def read_overrides(directory: Path) -> Overrides:
    """Raises Failed if the file cannot be read."""
    remedy = "check ACL LIST after the start"
    return read_json_record(directory / OVERRIDES_FILE, Overrides, FORMAT, remedy) or Overrides()


def write_overrides(directory: Path, overrides: Overrides) -> None:
    """Raises OSError."""
    write_json_record(directory / OVERRIDES_FILE, overrides, FORMAT, replace_file)


def mark_temporary(plan: ClusterPlan, keys: Iterable[str]) -> None:
    """Call it before CONFIG SET replaces these settings. Raises Failed or OSError."""
    overrides = read_overrides(plan.directory)
    former = {key: [each for each in plan.settings if key_of(each) == key] for key in keys}
    write_overrides(plan.directory, replace(overrides, replaced=former | overrides.replaced))


def mark_lasting(directory: Path, keys: Collection[str]) -> None:
    """Takes `mark_temporary` back. Raises Failed or OSError."""
    overrides = read_overrides(directory)
    replaced = {key: former for key, former in overrides.replaced.items() if key not in keys}
    if replaced != overrides.replaced:
        write_overrides(directory, replace(overrides, replaced=replaced))


def settings_at_load(plan: ClusterPlan) -> dict[str, str]:
    """The stored settings with which the nodes of a cold start load their files. Raises Failed.

    As in Redis, a log counts again that only a command has turned off. It may be the only copy of the data.
    """
    stored = decided_settings(plan)
    if stored.get("appendonly") != "no" or read_conf_record(plan.directory) is None:
        return stored

    kept = read_overrides(plan.directory).kept
    if kept is not None and "appendonly" not in kept and config_of_members(plan).flag("appendonly"):
        stored["appendonly"] = "yes"
    return stored


class Reset(Companion):
    """Gives the stored settings and users the values of the configuration, before any client can log in.

    Args:
        kept: as in Overrides.
        lines: the settings that the file gives.
        edited: the keys that this start changes.
    Attributes:
        kept: what is left of those.
    Raises:
        Failed, ConfigError, OSError: a rule is wrong, or a file cannot be used.
    """

    def __init__(
        self, plan: ClusterPlan, kept: dict[str, str] | None, lines: Sequence[str], edited: Collection[str]
    ) -> None:
        self._users = {name: line.partition(" ")[2] for name, line in configured_users(plan).items()}
        in_file = by_key(lines)
        stored = {
            name: text for name, text in decided_settings(plan).items() if belongs_in_file(name, in_file)
        }
        stored |= self._stored_users(plan)

        lasting = set(stored.items()) if kept is None else stored.items() & kept.items()
        lasting -= by_key(plan.settings).items()
        self.kept = {key: value for key, value in lasting if key not in edited}
        if keeps_out(self._users[DEFAULT]) and not keeps_out(self.kept.get(DEFAULT_USER, "")):
            self.kept.pop(DEFAULT_USER, None)  # no version has let a removed password stay removed

        self._keys = sorted(stored.keys() - self.kept.keys())
        self.holds_clients = bool(self._keys)

        self._log_mark = plan.directory / RESUMES_LOG
        if settings_at_load(plan) == decided_settings(plan):
            self._log_mark.unlink(missing_ok=True)
        else:
            self._log_mark.touch()

    def _stored_users(self, plan: ClusterPlan) -> dict[str, str]:
        """Those that differ from the configuration, except the ones as which Grapevine logs in."""
        own = (MEMBER_USER, config_of_members(plan).text("masteruser") or DEFAULT)
        return {
            USER + name: rules
            for name, rules in stored_users(plan).items()
            if rules != self._users.get(name, "") and name not in own and not name.startswith(WAY_BACK_PREFIX)
        }

    def warnings(self, path: str) -> list[str]:
        if not self.kept:
            return []
        return [
            f"warning: earlier commands have changed {', '.join(sorted(self.kept))}, and override {path}."
            " Send CONFIG REWRITE, and with an aclfile ACL SAVE: a further change would last only until the"
            " next start"
        ]

    async def before_clients(self, cluster: Launched) -> None:
        node = cluster.plan.address_of(await answering_port(cluster.plan))
        if names := [key for key in self._keys if not key.startswith(USER)]:
            await call_ok(node, "GRAPEVINE", "CONFIG", "RESET", *names, timeout_ms=DECIDE_MS)
            self._log_mark.unlink(missing_ok=True)

        for name in (key.removeprefix(USER) for key in self._keys if key.startswith(USER)):
            change = ["DELUSER", name]
            if name in self._users:
                change = ["SETUSER", name, "reset", *split_rules(self._users[name])]
            await call_ok(node, "ACL", *change, timeout_ms=DECIDE_MS)

        cluster.reporter.note(f"as configured, and not as commands had set them: {', '.join(self._keys)}")
