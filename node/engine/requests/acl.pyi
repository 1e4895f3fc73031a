from collections.abc import Iterable, Mapping

from node.engine.requests.registry import Command

class Selector:
    """Commands, keys and channels that are allowed together. See acl.pyx."""

    all_commands: bool
    all_keys: bool
    all_channels: bool
    keys: tuple[tuple[bytes, int], ...]
    commands: bytes
    first_words: dict[int, frozenset[bytes]]
    channels: tuple[bytes, ...]
    def __init__(
        self,
        *,
        commands: bytes | None = None,
        first_words: Mapping[int, frozenset[bytes]] | None = None,
        keys: Iterable[tuple[bytes, int]] | None = None,
        channels: Iterable[bytes] | None = None,
    ) -> None: ...
    def has_channel(self, channel: bytes, literal: bool) -> bool: ...

class User:
    """A client's user and permissions. See acl.pyx."""

    name: bytes
    limited: bool
    selectors: tuple[Selector, ...]
    reads_all_keys: bool
    open: bool
    def __init__(
        self, name: bytes, selectors: Iterable[Selector] | None = None, *, open: bool = False
    ) -> None: ...
    def allow(self, selectors: Iterable[Selector]) -> None: ...
    def check(self, command: Command, words: list[bytes]) -> tuple[int, bytes]: ...
