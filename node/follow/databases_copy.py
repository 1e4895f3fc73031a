"""Copies the source's `spread-databases`, which its stream does not carry. The primary of slot 0 does it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from gossip.register import RegisterError
from node.databases import SETTING

if TYPE_CHECKING:
    from node.cluster.settings import ClusterSettings
    from node.follow.manager import FollowManager

RETRY_MS: Final = 1_000


class DatabasesCopy:
    """`error` describes the failure of the last attempt. `spawn` starts a job of the follower."""

    def __init__(
        self, manager: FollowManager, spawn: Callable[[Callable[[], Awaitable[None]]], None]
    ) -> None:
        self._manager, self._spawn = manager, spawn
        self._was_set = self._is_copying = False
        self.error = ""

    def note(self, text: str) -> None:
        """Takes the source's value from a poll. A source that never had one leaves ours alone."""
        settings = self._manager.settings
        self._was_set |= bool(text)
        if text == self._manager.config.text(SETTING):
            self.error = ""
        elif settings is not None and self._was_set and not self._is_copying:
            self._is_copying = True
            self._spawn(partial(self._copy, settings, text))

    async def _copy(self, settings: ClusterSettings, text: str) -> None:
        try:
            reason = settings.databases.why_not(text) or (await settings.copy_databases(text)).refusal
        except RegisterError as failure:
            reason = str(failure)
        if reason:
            self.error = f"its {SETTING} {text} cannot be copied: {reason}"
            await self._manager.jobs.pause(RETRY_MS)
        self._is_copying = False
