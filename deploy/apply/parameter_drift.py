"""Which parameters a running member can take from its file, and in which it differs from that. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from deploy.apply.facts import Change
from deploy.machines.member_config import MANAGED
from node.config.config import Config
from node.config.redis_conf import EVERY_PARAMETER, UNPRINTED
from node.config.service_parameters import LOCAL_PORT

# The members' login changes as a whole, and a renamed command may be one that a reload needs.
# So new values need a restart, and a reload only takes back a CONFIG SET.
TAKEN_BACK: Final = ("masteruser", "masterauth", "rename-commands")
_BY_RESTART: Final = (MANAGED.keys() - {"zone", "requirepass"}) | set(TAKEN_BACK)
LIVE: Final = frozenset(each.name for each in EVERY_PARAMETER if each.runtime) - _BY_RESTART
# A process chooses some of the managed values by itself, or keeps them secret.
_COMPARED: Final = sorted(LIVE | ({each.name for each in EVERY_PARAMETER} - MANAGED.keys()) | {LOCAL_PORT})

# A member reads `join` only while it knows no cluster, so a new machine restarts no other one.
_WITHOUT_EFFECT: Final = frozenset({b"#", b"join"})
_WITHOUT_RESTART: Final = _WITHOUT_EFFECT | {b"user", *(name.encode() for name in LIVE)}
_RENAMES_CONFIG: Final = re.compile(rb"(?mi)^rename-commands? .*\b(config|grapevine)\b")

_LIMITS: Final = ("maxmemory", "tiering-max-bytes")
_DEMANDS: Final = ("min-replicas-to-write", "write-quorum")
_WITHOUT_DEMAND: Final = {"write-durability": "async", "stop-writes-on-bgsave-error": "no"}


def can_reload(text: bytes) -> bool:
    """Whether a member with this file tells its parameters, and changes them."""
    return not _RENAMES_CONFIG.search(text)


def start_lines(text: bytes) -> bytes:
    """The lines of a member's file that take effect only by a restart."""
    left_out = _WITHOUT_RESTART if can_reload(text) else _WITHOUT_EFFECT
    return b"".join(line for line in text.splitlines(True) if line.partition(b" ")[0] not in left_out)


def parameter_changes(present: Mapping[str, str], wanted: Config, *, restarts: bool) -> Iterator[Change]:
    """What a reload or a restart changes at a member that has these values, as CONFIG GET shows them."""
    for name in _COMPARED:
        before, after = present.get(name), wanted.show(name)
        if before is None or after is None or before == after or not (restarts or name in LIVE):
            continue
        yield change_of(name, before, after)


def change_of(name: str, before: str, after: str) -> Change:
    if name in UNPRINTED:
        return Change(name)
    return Change(name, before, after, _tightens(name, before, after), _relieves(name, before, after))


def _relieves(name: str, before: str, after: str) -> bool:
    if name == "min-replicas-max-lag":  # 0 ends the demand for replicas
        return int(before) > 0 and not 0 < int(after) < int(before)
    return _WITHOUT_DEMAND.get(name) == after or _tightens(name, after, before)


def _tightens(name: str, before: str, after: str) -> bool:
    if name in _LIMITS:
        return int(after) > 0 and not 0 < int(before) < int(after)
    return name in _DEMANDS and int(after) > int(before)
