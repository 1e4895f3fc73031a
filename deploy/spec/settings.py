"""Turns the user's configuration into the settings that all processes of a local cluster share.

A setting is `name=value`, or `user=NAME RULES`. Its key is the parameter's main name, or `user NAME`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from node.acl.rules import Account, CommandCatalogue, RuleError
from node.acl.user_lines import with_hashes
from node.config.config_file import split_rules
from node.config.parameter_kinds import BadValue
from node.config.redis_conf import BY_ANY_NAME

if TYPE_CHECKING:
    from node.config.config import Config


USER: Final = "user "
DEFAULT_USER: Final = f"{USER}default"
OF_DROP_IN: Final = {"router-mode": "proxy", "router-hide-cluster": "yes"}


def key_of(setting: str) -> str:
    name, _, value = setting.partition("=")
    name = name.strip().lower()
    if name == "user":
        return USER + "".join(split_rules(value)[:1])
    return BY_ANY_NAME[name].name if name in BY_ANY_NAME else name


def by_key(settings: Iterable[str]) -> dict[str, str]:
    """The last value of each key."""
    return {key_of(each): each.partition("=")[2] for each in settings}


def canonical(settings: Iterable[str]) -> dict[str, str]:
    """The valid parameters among these settings, with their values as CONFIG GET shows them."""
    found = {}
    for name, text in by_key(settings).items():
        if (row := BY_ANY_NAME.get(name)) is not None:
            with suppress(BadValue):
                found[name] = row.kind.show(row.kind.parse(text, row.default))
    return found


def is_drop_in(settings: Iterable[str]) -> bool:
    """Whether a router with these settings looks like a stand-alone server."""
    values = by_key(settings)
    return all(values.get(name, "").lower() == value for name, value in OF_DROP_IN.items())


def settings_of(config: Config) -> tuple[str, ...]:
    """The file's shared parameters as `name=value`, and its users as `user=NAME RULES` with hashed passwords.

    The processes check the rules when they start.
    """
    users = (line for line in config.user_lines if not _changes_nothing(line, config))
    return (*config.shared(), *(f"user={with_hashes(line)}" for line in users))


def with_changes(before: Sequence[str], changes: Sequence[str]) -> tuple[str, ...]:
    """A cluster's settings after `changes`. Those that the changes do not name stay."""
    # The last value wins. Earlier ones stay, because client-output-buffer-limit may be set in parts.
    return (*(each for each in before if each not in changes), *reversed(dict.fromkeys(reversed(changes))))


def _changes_nothing(line: str, config: Config) -> bool:
    """Whether the line describes `default` as it is anyway. Redis's CONFIG REWRITE writes such a line."""
    name, *rules = split_rules(line)
    catalogue = CommandCatalogue((), lambda _: 0)
    usual = Account.default()
    try:
        described = Account(name).changed(rules, catalogue).describe()
    except RuleError:  # also for any single command, which the empty catalogue lacks
        return False
    password = config.text("requirepass")
    protected = usual.changed([f">{password}"], catalogue) if password else usual
    return name == usual.name and described in (usual.describe(), protected.describe())
