"""Registers that hold several users, for a cluster that has seen very many user names. No I/O.

A register is never removed, and the voters hold only so many. So the first OWN_REGISTERS_MAX names get a
register each, and later names share a fixed number of lists, which forget deleted users:

    user/app     on #hash ~app:* +@all
    user/ 17     off users:NAME=RULES;NAME=RULES;NAME=        percent-encoded; no rules: deleted

No user's name has a space.
"""

from __future__ import annotations

import zlib
from collections.abc import Container, Mapping
from functools import lru_cache
from typing import Final
from urllib.parse import quote, unquote

OWN_REGISTERS_MAX: Final = 3_072  # leaves the voters room for the lists and 500 shards
LIST_COUNT: Final = 256
DELETED_MAX: Final = 16  # per list. A recorded deletion overrides the user in any member's own configuration.
_LISTS: Final = frozenset(f" {number}" for number in range(LIST_COUNT))
_MARK: Final = "off users:"


def list_of(name: str) -> str:
    """The name of the list for this user, without the prefix of users' registers."""
    return f" {zlib.crc32(name.encode('utf-8', 'surrogateescape')) % LIST_COUNT}"


def register_of(name: str, registers: Mapping[str, str]) -> str:
    """Where a change of this user is decided: its own name, or its list.

    Args:
        registers: the decided values by name, as in `Topology.users`.
    """
    if name in read_list(registers.get(list_of(name), "")):
        return list_of(name)
    has_own = name in registers or name == "default" or len(registers) < OWN_REGISTERS_MAX
    return name if has_own else list_of(name)


def all_users(registers: Mapping[str, str]) -> dict[str, str]:
    """The rules of every decided user; '' for a deleted one. A list overrides a user's own register."""
    found = dict(registers)
    for name in sorted(_LISTS.intersection(registers)):
        found |= read_list(found.pop(name))
    return found


@lru_cache(2 * LIST_COUNT)  # a decision changes one list
def read_list(value: str) -> Mapping[str, str]:
    """The rules by name, the latest change last."""
    entries = (each.partition("=") for each in value.removeprefix(_MARK).split(";") if each)
    return {_unquote(name): _unquote(rules) for name, _, rules in entries}


def with_user(value: str, name: str, rules: str, *, lasting: Container[str]) -> str:
    """A list with new rules for one user; '' deletes it.

    Args:
        lasting: names whose deletion is never forgotten, because they are defined elsewhere too.
    """
    users = {other: each for other, each in read_list(value).items() if other != name} | {name: rules}
    for other in [other for other, each in users.items() if not each and other not in lasting][:-DELETED_MAX]:
        del users[other]
    return _MARK + ";".join(f"{_quote(other)}={_quote(each)}" for other, each in users.items())


def _quote(text: str) -> str:
    return quote(text, safe="*&+@#:|{}", errors="surrogateescape")


def _unquote(text: str) -> str:
    return unquote(text, errors="surrogateescape")
