"""The largest requests that a node or a router accepts.

Some work cannot halt at a checkpoint: parsing the arguments, writing one effect, copying one element, and
growing or freeing a Python container. A member refuses a request for which this work could outlast its lease.
A stand-alone node has no lease and no such limit.

A Python object for an argument takes many times its bytes, so such a request must also fit into memory-limit.
"""

from __future__ import annotations

from typing import Any, Final

from node.engine.memory.resident import may_take

# For each ms of `lease-ms`. A request at a limit holds the thread for about a quarter of the lease.
ELEMENT_BYTES_PER_MS: Final = 256_000
ARGUMENTS_PER_MS: Final = 4_096
PYTHON_ARGUMENTS_PER_MS: Final = 256
# Requests with at most this many arguments are accepted regardless of the lease.
ARGUMENTS_ALWAYS_ACCEPTED: Final = 65_536

ARGUMENTS_THAT_ALWAYS_FIT: Final = 4_096

# The memory for one argument, besides its bytes.
HANDLED_BYTES: Final = 160  # while a Python handler runs
KEPT_BYTES: Final = 512  # a key that is watched or waited for, or a subscription

NO_ROOM: Final = b"OOM command not allowed: its arguments do not fit into what 'memory-limit' leaves."

COLLECTIONS: Final = frozenset(("geo", "hash", "list", "set", "sorted-set", "stream"))


def keeps_arguments(spec: Any) -> bool:
    """Whether a node keeps Python objects for each argument after the command has run."""
    return "blocking" in spec.flags or spec.name in ("watch", "subscribe", "psubscribe", "ssubscribe")


def _makes_objects(spec: Any) -> bool:
    return spec.handler is not None or bool(spec.subcommands) or keeps_arguments(spec)


def memory_refusal(spec: Any, argument_count: int, total_bytes: int) -> bytes | None:
    """Returns the error for a request whose Python objects would not fit into memory-limit, or None."""
    if argument_count <= ARGUMENTS_THAT_ALWAYS_FIT or not _makes_objects(spec):
        return None
    each_bytes = KEPT_BYTES if keeps_arguments(spec) else HANDLED_BYTES
    return None if may_take(0, argument_count * each_bytes + 2 * total_bytes) else NO_ROOM


def size_refusal(
    process: Any, spec: Any, argument_count: int, largest_bytes: int, *, in_python: bool = False
) -> bytes | None:
    """Returns the error for a client's request that could outlast a lease, or None.

    Args:
        process: `Engine.context`; None for an engine outside of a server.
        spec: the command's row in the table.
        argument_count: with the command's name.
        largest_bytes: the size of the largest argument; 0 if all are small.
        in_python: a router handles it in Python, whatever a node does.
    """
    if spec.group not in COLLECTIONS and argument_count <= ARGUMENTS_ALWAYS_ACCEPTED:
        return None
    if process is None or process.cluster is None or "admin" in spec.flags:
        return None
    lease_ms = process.config.integer("lease-ms")
    bytes_max = lease_ms * ELEMENT_BYTES_PER_MS
    if largest_bytes > bytes_max and "denyoom" in spec.flags and spec.group in COLLECTIONS:
        return (
            b"ERR an element above %d bytes could cause a failover: split it, store it as a string,"
            b" or raise lease-ms" % bytes_max
        )
    per_ms = PYTHON_ARGUMENTS_PER_MS if in_python or _makes_objects(spec) else ARGUMENTS_PER_MS
    count_max = max(lease_ms * per_ms, ARGUMENTS_ALWAYS_ACCEPTED)
    if argument_count - 1 > count_max:
        return b"ERR '%b' with more than %d arguments could cause a failover: split it, or raise lease-ms" % (
            spec.name.encode(),
            count_max,
        )
    return None
