from collections.abc import Iterable

DENIED: bytes
"""The encoded error that protected-mode sends to clients on other machines."""
NOT_ALLOWED: bytes
"""The encoded error for clients outside client-allow."""

def count_as_local(hosts: Iterable[str]) -> None: ...
