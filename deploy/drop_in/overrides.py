"""Ends what commands have changed, so that a drop-in's cold start gives what Redis gives with its file.

Earlier versions let such changes last: 0.12 always, and 0.13 without --config. An owner may rely on them. So
the first start that finds no DIR/overrides.json keeps them. Each ends when a command or an edit next changes
it, or when it is in the file.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.call import call_ok
from client.login import MEMBER_USER, WAY_BACK_PREFIX
from client.settings import DECIDE_MS
from deploy.local.companion import Companion
from deploy.local.resizing import answering_port
from deploy.spec.edits import belongs_in_file
from deploy.spec.facts import Facts, Overrides
from deploy.spec.settings import DEFAULT_USER, USER
from deploy.spec.spec import Ending
from deploy.spec.users import keeps_out
from foundation.durable_files import replace_file
from node.acl.users import DEFAULT
from node.config.config_file import split_rules
from node.config.json_record import read_json_record, write_json_record
from node.config.siblings import EndedSettings, write_ended_settings

if TYPE_CHECKING:
    from deploy.local.launched import Launched
    from deploy.spec.plan import ClusterPlan
    from deploy.spec.precedence import Settled
    from deploy.spec.users import UserEdits

OVERRIDES_FILE: Final = "overrides.json"
FORMAT: Final = 1


def find_ending(facts: Facts, plan: ClusterPlan, settled: Settled, users: UserEdits) -> Ending:
    """Which of the stored settings and users end at this start. No I/O."""
    in_file = {} if settled.file is None else settled.file.lines.values
    stored = {name: text for name, text in facts.decided.settings.items() if belongs_in_file(name, in_file)}

    # Grapevine logs in as these.
    own = (MEMBER_USER, plan.config.text("masteruser") or DEFAULT)
    configured = _rules_of(users.wanted)
    for name, rules in facts.decided.users.items():
        if rules != configured.get(name, "") and name not in own and not name.startswith(WAY_BACK_PREFIX):
            stored[USER + name] = rules

    earlier = facts.overrides.kept
    lasting = set(stored.items()) if earlier is None else stored.items() & earlier.items()
    edited = {*settled.edited, *(USER + name for name in users.names)}
    kept = {key: value for key, value in lasting - plan.settings.values.items() if key not in edited}
    if keeps_out(configured[DEFAULT]) and not keeps_out(kept.get(DEFAULT_USER, "")):
        kept.pop(DEFAULT_USER, None)  # no version has let a removed password stay removed

    keys = sorted(stored.keys() - kept.keys())
    return Ending(
        settings=tuple(key for key in keys if not key.startswith(USER)),
        users=tuple(key.removeprefix(USER) for key in keys if key.startswith(USER)),
        revision=facts.decided.revision,
        kept=kept,
    )


def _rules_of(users: Mapping[str, str]) -> dict[str, str]:
    return {name: line.partition(" ")[2] for name, line in users.items()}


def describe_kept(ending: Ending, path: str) -> list[str]:
    if not ending.kept:
        return []
    return [
        f"warning: earlier commands have changed {', '.join(sorted(ending.kept))}, and override {path}. Send"
        " CONFIG REWRITE, and with an aclfile ACL SAVE: a further change would last only until the next start"
    ]


class Reset(Companion):
    """Gives the stored settings and users the values of the configuration, before any client can log in.

    The vote needs running nodes. So these ignore the settings that end, and load their files without them: a
    log that only a command has turned off may be the only copy of the data. Raises OSError.
    """

    def __init__(self, directory: Path, ending: Ending, users: UserEdits) -> None:
        self._ending = ending
        self._rules = _rules_of(users.wanted)
        self.holds_clients = bool(ending.settings or ending.users)
        write_ended_settings(directory, EndedSettings(list(ending.settings), ending.revision))

    async def before_clients(self, cluster: Launched) -> None:
        ending = self._ending
        node = cluster.plan.address_of(await answering_port(cluster.plan))
        if ending.settings:
            await call_ok(node, "GRAPEVINE", "CONFIG", "RESET", *ending.settings, timeout_ms=DECIDE_MS)
            write_ended_settings(cluster.plan.directory, EndedSettings())

        for name in ending.users:
            change = ["DELUSER", name]
            if name in self._rules:
                change = ["SETUSER", name, "reset", *split_rules(self._rules[name])]
            await call_ok(node, "ACL", *change, timeout_ms=DECIDE_MS)

        keys = sorted((*ending.settings, *(USER + name for name in ending.users)))
        cluster.reporter.note(f"as configured, and not as commands had set them: {', '.join(keys)}")


def read_overrides(directory: Path) -> Overrides:
    """Raises Failed if the file cannot be read."""
    remedy = "check ACL LIST after the start"
    return read_json_record(directory / OVERRIDES_FILE, Overrides, FORMAT, remedy) or Overrides()


def write_overrides(directory: Path, overrides: Overrides) -> None:
    """Raises OSError."""
    write_json_record(directory / OVERRIDES_FILE, overrides, FORMAT, replace_file)


def forget_overrides(directory: Path) -> None:
    """For a cluster that changes its kind. As a drop-in, it keeps what commands have changed until then."""
    (directory / OVERRIDES_FILE).unlink(missing_ok=True)


def mark_temporary(plan: ClusterPlan, keys: Iterable[str]) -> None:
    """Call it before CONFIG SET replaces these settings. Raises Failed or OSError."""
    overrides = read_overrides(plan.directory)
    former = {key: list(plan.settings.only({key})) for key in keys}
    write_overrides(plan.directory, replace(overrides, replaced=former | overrides.replaced))


def mark_lasting(directory: Path, keys: Collection[str]) -> None:
    """Takes `mark_temporary` back. Raises Failed or OSError."""
    overrides = read_overrides(directory)
    replaced = {key: former for key, former in overrides.replaced.items() if key not in keys}
    if replaced != overrides.replaced:
        write_overrides(directory, replace(overrides, replaced=replaced))
