"""The largest requests that a member of a cluster accepts.

Some work cannot halt at a checkpoint: parsing the arguments, writing one effect, copying one element, and
growing or freeing a Python container. A member refuses a request for which this work could outlast its lease.
A stand-alone node has no lease and no such limit.
"""

from __future__ import annotations

from typing import Any, Final

# For each ms of `lease-ms`. A request at a limit holds the thread for about a quarter of the lease.
ELEMENT_BYTES_PER_MS: Final = 256_000
ARGUMENTS_PER_MS: Final = 4_096
PYTHON_ARGUMENTS_PER_MS: Final = 256
# Requests with at most this many arguments are accepted regardless of the lease.
ARGUMENTS_ALWAYS_ACCEPTED: Final = 65_536

COLLECTIONS: Final = frozenset(("geo", "hash", "list", "set", "sorted-set", "stream"))


def size_refusal(process: Any, spec: Any, argument_count: int, largest_bytes: int) -> bytes | None:
    """Returns the error for a client's request that is too large, or None.

    Args:
        process: `Engine.context`; None for an engine outside of a server.
        spec: the command's row in the table.
        argument_count: with the command's name.
        largest_bytes: the size of the largest argument; 0 if all are small.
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
    # WATCH is compiled, but keeps Python objects for each key.
    in_python = spec.handler is not None or spec.subcommands or spec.name == "watch"
    per_ms = PYTHON_ARGUMENTS_PER_MS if in_python else ARGUMENTS_PER_MS
    count_max = max(lease_ms * per_ms, ARGUMENTS_ALWAYS_ACCEPTED)
    if argument_count - 1 > count_max:
        return b"ERR '%b' with more than %d arguments could cause a failover: split it, or raise lease-ms" % (
            spec.name.encode(),
            count_max,
        )
    return None
