"""Decides what the edits of a redis.conf mean for a drop-in's settings. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from client.login import MEMBER_USER
from deploy.drop_in.preset import PRESET
from deploy.spec.hiding import RUNNING, Stored, hiding_changes
from deploy.spec.proxy_port import DATABASES_LIMIT
from deploy.spec.settings import DEFAULT_USER, USER, by_key, key_of
from deploy.spec.users import keeps_out
from node.config.redis_conf import BY_ANY_NAME
from router.conf_record import ConfRecord

_GUARDS: Final = ("requirepass", DEFAULT_USER, "aclfile")
_OF_MEMBERS: Final = frozenset({"masteruser", "masterauth", USER + MEMBER_USER, DATABASES_LIMIT})
_FIND_THE_DATA: Final = frozenset(
    {
        "appendfilename", "encryption-key-file", "spread-databases", "cluster-databases", "router-database",
        "router-prefix-databases",
    }
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Edited:
    """
    Attributes:
        remaining: the cluster's settings, without those of deleted lines.
        applied: the lines that are in force. Neither --set nor a guard holds them back.
        recorded: the lines against which the next edits are found.
        keys: those whose line was edited since the record, and is in force.
        held: the keys whose edit takes no effect, each with the reason.
    """

    remaining: tuple[str, ...]
    applied: tuple[str, ...]
    recorded: list[str]
    keys: frozenset[str]
    held: Mapping[str, str]

    @property
    def settings(self) -> tuple[str, ...]:
        """All of the cluster's, after the edits. The members' login has rules of its own."""
        lines = [each for each in self.applied if key_of(each) not in _OF_MEMBERS]
        replaced = by_key(lines)
        return (*(each for each in self.remaining if key_of(each) not in replaced), *lines)

    def warnings(self, path: str) -> list[str]:
        return [f"warning: {path}: {key} stays as it was, because {why}" for key, why in self.held.items()]


def follow_edits(
    settings: Sequence[str],
    record: ConfRecord,
    lines: Sequence[str],
    typed: Sequence[str] = (),
    *,
    default_in: Callable[[str], str | None] = lambda _: None,
    stored: Stored = RUNNING,
) -> Edited:
    """Applies a file's edits to a cluster's settings. So a value of --set holds until its line is edited.

    Args:
        record: what the file has said before.
        lines: what it says now.
        typed: the settings of this --set. The file has no say about their keys, and the caller adds them.
        default_in: the rules of the user `default` in an aclfile; None if they are unknown.
        stored: the nodes' files, if they will start from those.
    """
    before = by_key(settings)
    wanted = by_key(lines)
    overriding = by_key(typed)

    edited = {key for key, _ in by_key(record.settings).items() ^ wanted.items()}
    due = {*edited, *record.rewritten, *record.edited, *(wanted.keys() - before.keys())}
    due -= overriding.keys() | _OF_MEMBERS
    deleted = (due & before.keys()) - wanted.keys()
    changed = {key for key in due & wanted.keys() if before.get(key) != wanted[key]}

    held: dict[str, str] = {}
    for key in (deleted & _FIND_THE_DATA) | (changed & {"appendfilename"}):
        if wanted.get(key, default_of(key)) != before.get(key, default_of(key)):
            held[key] = "the stored data depends on it"

    after = {key: value for key, value in before.items() if key not in deleted}
    after |= {key: wanted[key] for key in changed} | overriding
    for key, harm in hiding_changes(before, after, stored).items():
        if key not in overriding:
            held.setdefault(key, f"{harm}. {_way_to_change(key, after.get(key, default_of(key)))}")

    if not (_guards(after, "requirepass") or _guards(after, DEFAULT_USER)):
        for key in (deleted | changed).intersection(_GUARDS):
            if _drops_password(key, before, after, default_in):
                way = "'user=default on nopass ~* &* +@all'" if key == DEFAULT_USER else f"{key}="
                held[key] = f"an edit never drops a password. To go without it, start once with --set {way}"

    deleted -= held.keys()
    remaining = [each for each in settings if key_of(each) not in deleted]
    remaining += [f"{key}={value}" for key, value in PRESET.items() if key in deleted]

    in_force = {key for key, _ in wanted.items() & after.items()} | _OF_MEMBERS
    applied = [each for each in lines if key_of(each) in in_force - held.keys() - overriding.keys()]

    # A held edit is found again at each start.
    recorded = [each for each in lines if key_of(each) not in held]
    recorded += [f"{key.split()[0]}={before[key]}" for key in held if key in before]
    return Edited(tuple(remaining), tuple(applied), recorded, frozenset(edited - held.keys()), held)


def belongs_in_file(name: str, in_file: Container[str]) -> bool:
    """Whether a cluster's setting lasts only in the file. Redis would not start with our own parameters."""
    if name not in BY_ANY_NAME or name in _FIND_THE_DATA:
        return False
    return name in in_file or not BY_ANY_NAME[name].grapevine_only


def _way_to_change(key: str, value: str) -> str:
    if key == "appendonly":
        return f"To change it safely, send CONFIG SET appendonly {value}, SAVE and CONFIG REWRITE"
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


def default_of(key: str) -> str:
    """A drop-in's value without a line."""
    parameter = BY_ANY_NAME.get(key)
    return PRESET.get(key, "" if parameter is None else parameter.kind.show(parameter.default))


def describe_changes(before: Mapping[str, str], after: Mapping[str, str]) -> Iterator[str]:
    """A phrase for each key whose value differs. It shows no secret."""
    for key in sorted((before.keys() | after.keys()) - _OF_MEMBERS):
        old = before.get(key, default_of(key))
        new = after.get(key, default_of(key))
        if old == new:
            continue

        parameter = BY_ANY_NAME.get(key)
        may_be_secret = parameter is None or parameter.secret or parameter.confidential
        if may_be_secret:
            yield f"{key} is {'changed' if old and new else 'added' if new else 'removed'}"
        else:
            yield f"{key} changes from {old!r} to {new!r}"


def overriding_keys(settings: Sequence[str], lines: Sequence[str]) -> list[str]:
    """The keys that have another value than these lines give them."""
    wanted = by_key(lines)
    values = by_key(settings)
    return sorted(
        key for key in values.keys() - _OF_MEMBERS if values[key] != wanted.get(key, default_of(key))
    )
