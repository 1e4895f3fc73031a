"""Decides what the edits of a configuration file mean for a cluster's settings."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER
from deploy.spec.hiding import RUNNING, Stored, hiding_changes
from deploy.spec.proxy_port import DATABASES_LIMIT
from deploy.spec.settings import DEFAULT_USER, NO_SETTINGS, USER, SharedSettings
from deploy.spec.users import keeps_out
from node.config.redis_conf import BY_ANY_NAME

if TYPE_CHECKING:
    from deploy.spec.facts import FollowedFile

_GUARDS: Final = ("requirepass", DEFAULT_USER, "aclfile")
_OF_MEMBERS: Final = frozenset({"masteruser", "masterauth", USER + MEMBER_USER, DATABASES_LIMIT})
_FIND_THE_DATA: Final = frozenset(
    {"appendfilename", "encryption-key-file", "spread-databases", "cluster-databases"}
)


@dataclass(frozen=True, slots=True)
class Edited:
    """
    Attributes:
        settings: all of the cluster's, after the edits. The members' login has rules of its own.
        applied: the lines that are in force. Neither --set nor a guard holds them back.
        recorded: the lines against which the next edits are found.
        keys: those whose line was edited since the record, and is in force.
        held: the keys whose edit takes no effect, each with the reason.
    """

    settings: SharedSettings
    applied: SharedSettings
    recorded: SharedSettings
    keys: frozenset[str]
    held: Mapping[str, str]

    def warnings(self, path: str) -> list[str]:
        return [f"warning: {path}: {key} stays as it was, because {why}" for key, why in self.held.items()]


def follow_edits(
    settings: SharedSettings,
    last: FollowedFile,
    lines: SharedSettings,
    typed: SharedSettings = NO_SETTINGS,
    *,
    preset: Mapping[str, str],
    stored: Stored = RUNNING,
    default_in: Callable[[str], str | None] = lambda _: None,
    reading_ends_options: bool = False,
    deleting_ends_options: bool = True,
) -> Edited:
    """Applies a file's edits to a cluster's settings.

    Args:
        last: what the file has said before.
        lines: what it says now.
        typed: the settings of this --set. The file has no say about their keys, and the caller adds them.
        preset: the cluster's values for parameters without a setting.
        stored: the nodes' files, if they will start from those.
        default_in: the rules of the user `default` in an aclfile; None if they are unknown.
        reading_ends_options, deleting_ends_options: what ends the value of an earlier --set (precedence.py).
    """
    before = settings.values
    wanted = lines.values

    edited = lines.differences(last.lines)
    due = {*edited, *last.rewritten, *last.edited, *(wanted.keys() - before.keys())}
    if reading_ends_options:
        due |= wanted.keys()
    due -= typed.values.keys() | _OF_MEMBERS

    changed = {key for key in due & wanted.keys() if before.get(key) != wanted[key]}
    deleted = (due & before.keys()) - wanted.keys()
    if not deleting_ends_options:
        deleted -= settings.differences(last.lines)

    after = settings.without(deleted).replaced(lines.only(changed)).then(*typed)
    held = _held_back(
        settings, after, changed, deleted, partial(default_of, preset=preset), stored, default_in
    )
    held = {key: why for key, why in held.items() if not typed.has(key)}
    deleted -= held.keys()

    in_force = wanted.keys() - lines.differences(after) | _OF_MEMBERS
    applied = lines.only(in_force - held.keys() - typed.values.keys())
    remaining = settings.without(deleted).then(*SharedSettings.of(preset).only(deleted))

    # A held edit is found again at each start.
    recorded = lines.without(held).then(*SharedSettings.of(before).only(held))
    keys = frozenset(edited - held.keys())
    return Edited(remaining.replaced(applied.without(_OF_MEMBERS)), applied, recorded, keys, held)


def _held_back(
    before: SharedSettings,
    after: SharedSettings,
    changed: set[str],
    deleted: set[str],
    default_of: Callable[[str], str],
    stored: Stored,
    default_in: Callable[[str], str | None],
) -> dict[str, str]:
    """The keys whose edit would hide data or drop a password, each with the reason."""
    held = {}
    for key in (deleted & _FIND_THE_DATA) | (changed & {"appendfilename"}):
        if after.get(key, default_of(key)) != before.get(key, default_of(key)):
            held[key] = "the stored data depends on it"

    for key, harm in hiding_changes(before, after, stored).items():
        held.setdefault(key, f"{harm}. {_way_to_change(key, after.get(key, default_of(key)))}")

    if not (_guards(after.values, "requirepass") or _guards(after.values, DEFAULT_USER)):
        for key in (deleted | changed).intersection(_GUARDS):
            if _drops_password(key, before.values, after.values, default_in):
                way = "'user=default on nopass ~* &* +@all'" if key == DEFAULT_USER else f"{key}="
                held[key] = f"an edit never drops a password. To go without it, start once with --set {way}"
    return held


def belongs_in_file(name: str, in_file: Container[str]) -> bool:
    """Whether a cluster's setting lasts only in the file. Redis would not start with our own parameters."""
    if name not in BY_ANY_NAME or name in _FIND_THE_DATA:
        return False
    return name in in_file or not BY_ANY_NAME[name].grapevine_only


def _way_to_change(key: str, value: str) -> str:
    if key == "appendonly":
        return f"To change it safely, run grapevine config set appendonly={value}, and send SAVE"
    return f"To change it anyway, start once with --set {key}={value}"


def _guards(values: Mapping[str, str], key: str) -> bool:
    """Whether this setting may keep out a client without a password."""
    value = values.get(key, "")
    return keeps_out(value) if key == DEFAULT_USER else bool(value)


def _drops_password(
    key: str, before: Mapping[str, str], after: Mapping[str, str], default_in: Callable[[str], str | None]
) -> bool:
    replaces_aclfile = key == "aclfile" and before.get(key) and after.get(key)
    if replaces_aclfile:
        old = default_in(before[key])
        new = default_in(after[key])
        return old is not None and new is not None and keeps_out(old) and not keeps_out(new)

    if key == "aclfile" and before.get(key) and any(each.startswith(USER) for each in after):
        old = default_in(before[key])  # its users have moved into redis.conf
        return old is None or keeps_out(old)

    is_left_to_aclfile = key == DEFAULT_USER and after.get("aclfile")
    if is_left_to_aclfile and keeps_out(default_in(after["aclfile"]) or ""):
        return False
    return _guards(before, key) and not _guards(after, key)


def default_of(key: str, preset: Mapping[str, str]) -> str:
    """The value without a setting."""
    parameter = BY_ANY_NAME.get(key)
    return preset.get(key, "" if parameter is None else parameter.kind.show(parameter.default))


def describe_changes(
    before: Mapping[str, str], after: Mapping[str, str], preset: Mapping[str, str]
) -> Iterator[str]:
    """A phrase for each key whose value differs. It shows no secret."""
    for key in sorted((before.keys() | after.keys()) - _OF_MEMBERS):
        old = before.get(key, default_of(key, preset))
        new = after.get(key, default_of(key, preset))
        if old == new:
            continue

        parameter = BY_ANY_NAME.get(key)
        may_be_secret = parameter is None or parameter.secret or parameter.confidential
        if may_be_secret:
            yield f"{key} is {'changed' if old and new else 'added' if new else 'removed'}"
        else:
            yield f"{key} changes from {old!r} to {new!r}"


def overriding_keys(settings: SharedSettings, lines: SharedSettings, preset: Mapping[str, str]) -> list[str]:
    """The keys that have another value than these lines give them."""
    keys = settings.values.keys() - _OF_MEMBERS
    return sorted(key for key in keys if settings.get(key) != lines.get(key, default_of(key, preset)))
