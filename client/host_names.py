"""Host names come from clients and other members, so one that is no name at all is an ordinary failure."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def resolving(host: str) -> Iterator[None]:
    """Around a call that resolves `host`: a name that cannot be encoded raises OSError, as an unknown one."""
    try:
        yield
    except UnicodeError:
        raise socket.gaierror(socket.EAI_NONAME, f"{host!a} is not a host name") from None
