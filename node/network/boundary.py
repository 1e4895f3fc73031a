"""The boundary around work for one client, scrape or page: a failure inside ends that work, not the process.

Work on the data or on consensus has no such boundary. A broken invariant there must end the process.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

log = logging.getLogger("grapevine.node")


@contextmanager
def boundary(what: str, end_client: Callable[[str], object] | None = None) -> Iterator[None]:
    """Logs an unexpected exception of the block and goes on after it. Cancellation passes through.

    Args:
        what: the work, for the log: `an HTTP connection`.
        end_client: called with the reason after a failure, so that no client is left waiting.
    """
    try:
        yield
    except Exception:
        log.exception("an internal error has ended %s", what)
        if end_client is not None:
            end_client("an internal error: the log has the details")
