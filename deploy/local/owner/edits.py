"""Decides what the edits of a redis.conf mean for a drop-in's settings. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from client.login import MEMBER_USER
from deploy.local.access.users import keeps_out
from deploy.local.drop_in import PRESET
from deploy.local.owner.hiding import RUNNING, Stored, hiding_changes
from deploy.local.proxy_port import DATABASES_LIMIT
from deploy.local.shared_settings import DEFAULT_USER, USER, by_key, key_of
from node.config.redis_conf import BY_ANY_NAME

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
        settings: all of the cluster, after the edits.
        held: the keys whose edit takes no effect, each with the reason.
    """

    settings: tuple[str, ...]
    held: Mapping[str, str]

    def warnings(self, path: str) -> list[str]:
        return [f"warning: {path}: {key} stays as it was, because {why}" for key, why in self.held.items()]


def follow_edits(
    settings: Sequence[str],
    *,
    earlier: Sequence[str],
    lines: Sequence[str],
    typed: Iterable[str],
    default_in: Callable[[str], str | None] = lambda _: None,
    stored: Stored = RUNNING,
) -> Edited:
    """Applies a file to a cluster's settings.

    Args:
        earlier: what that file has said before. Any other setting stays unless a line replaces it.
        lines: what it says now.
        typed: the settings of --set. The file has no say about their keys, and the caller adds them.
        default_in: the rules of the user `default` in an aclfile; None if they are unknown.
        stored: the nodes' files, if they will start from those.
    """
    before = by_key(settings)
    wanted = by_key(lines)
    overriding = by_key(typed)
    from_file = {key_of(each) for each in earlier if by_key([each]).items() <= before.items()}
    deleted = from_file - wanted.keys() - overriding.keys() - _OF_MEMBERS
    changed = {key for key, value in wanted.items() if before.get(key) != value} - _OF_MEMBERS

    held: dict[str, str] = {}
    for key in (deleted & _FIND_THE_DATA) | (changed & {"appendfilename"}):
        if wanted.get(key, default_of(key)) != before.get(key, default_of(key)):
            held[key] = "the stored data depends on it"

    after = {key: value for key, value in before.items() if key not in deleted} | wanted | overriding
    for key, harm in hiding_changes(before, after, stored).items():
        if key not in overriding:
            held.setdefault(key, f"{harm}. {_way_to_change(key, after.get(key, default_of(key)))}")

    if not (_guards(after, "requirepass") or _guards(after, DEFAULT_USER)):
        for key in (deleted | changed).intersection(_GUARDS):
            if _drops_password(key, before, after, default_in):
                way = "'user=default on nopass ~* &* +@all'" if key == DEFAULT_USER else f"{key}="
                held[key] = f"an edit never drops a password. To go without it, start once with --set {way}"

    edited = (deleted | changed) - held.keys()
    kept = [each for each in settings if key_of(each) not in edited]
    defaults = [f"{key}={value}" for key, value in PRESET.items() if key in edited & deleted]
    return Edited((*kept, *defaults, *(each for each in lines if key_of(each) in edited)), held)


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


def unexplained(settings: Sequence[str], given: Sequence[str]) -> list[str]:
    """The keys that have an unusual value, although neither the file nor --set has `given` them."""
    explained = by_key(given).keys() | _OF_MEMBERS
    values = by_key(settings)
    return sorted(key for key in values.keys() - explained if values[key] != default_of(key))
