"""No function of the compiled room may swallow what goes wrong in it.

A `noexcept` function in which something can raise prints the exception and goes on. Cython sees which these
are, since it has to write that code, so its output is what we ask.
"""

from __future__ import annotations

import re
from pathlib import Path

import node.engine

ROOM = Path(node.engine.__file__).parent
# They catch what can be raised there (MemoryError) and tell it by a truth value: their callers hold no GIL.
TELL_THEMSELVES = {
    "node.engine.memory.checkpoints.checkpoint_now_quietly",
    "node.engine.namespaces.namespaces.Namespaces._owe",
    "node.engine.structures.delivery._review",
    "node.engine.structures.groups.group_copy",
    "node.engine.structures.stream_idempotency.idempotency_copy",
    "node.engine.structures.zset._append_copied",
    "node.engine.vector_sets.vector_set.set_copy",
    # It logs the error and turns itself off, because it must not change a reply.
    "node.engine.forecast.forecast.Forecast.review",
    # These pass the error to a snapshot, so that a client's write succeeds.
    "node.engine.bloom.value_type._Saver.note",
    "node.engine.structures.module_type.finish_savers",
    "node.engine.vector_sets.value_type.before_element_changes",
}


def test_noexcept_functions_cannot_raise() -> None:
    swallowing = set()
    for source in ROOM.rglob("*.pyx"):
        compiled = source.with_suffix(".c").read_text()
        swallowing |= set(re.findall(r'__Pyx_WriteUnraisable\("([^"]+)"', compiled))
    assert swallowing == TELL_THEMSELVES
