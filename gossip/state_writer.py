"""The state file of one member: read once, then written before every promise. Part of the trio shell."""

import logging
import math
import secrets
from collections.abc import Callable
from pathlib import Path
from typing import Final

import trio

from gossip.messages import ID_BYTES, Address
from gossip.saved_state import SavedState
from gossip.state import Encryption, StateDirectory, StateError
from gossip.votes import MessageError

RETRY_MS: Final = 500
LOG_INTERVAL_S: Final = 60  # between repeated error lines; the log may be on the same full disk

_log = logging.getLogger("grapevine.gossip")


class StateWriter:
    """The state file of one member, locked from construction until `close`.

    Raises (construction):
        StateError: the directory or its file cannot be used; the text names it and says what to do.
    """

    def __init__(self, directory: Path, encryption: Encryption | None = None) -> None:
        self._directory = StateDirectory(directory, encryption)
        self._saving = trio.Lock()
        try:
            self.saved_state = self._read()
        except BaseException:
            self._directory.close()
            raise

    @property
    def directory(self) -> Path:
        """The locked directory. Other modules may keep their files there too."""
        return self._directory.directory

    def close(self) -> None:
        self._directory.close()

    def _read(self) -> SavedState:
        state = self._directory.load()
        self.is_new = state is None
        if state is None:
            return SavedState(True, secrets.token_hex(ID_BYTES), secrets.token_hex(ID_BYTES))

        try:
            return SavedState.from_plain(state)
        except MessageError as error:
            raise self.unusable(str(error)) from error

    def unusable(self, why: str) -> StateError:
        """The error for a file that is intact but has invalid content."""
        return StateError(
            f"the state file {self._directory.path} cannot be used: {why}."
            " Move it away: this member then joins as a new one"
        )

    def rolled_back(self, teller: str, ours: int, theirs: int) -> StateError:
        """The error for a file whose serial is lower than one that another member has seen."""
        return StateError(
            f"the state file {self._directory.path} is an old copy: it had serial {ours}, and member"
            f" {teller} has seen serial {theirs}. The file lacks this member's later votes, so the member"
            " stops; past decisions remain valid. Move the file away: this member then joins as a new one,"
            " and the cluster chooses another voter"
        )

    def duplicate(self, address: Address) -> StateError:
        """The error for a directory whose member runs in another process, at that bus address."""
        return StateError(
            f"{self.directory} is a copy: its member {self.saved_state.member_id} is running already, with"
            f" its cluster bus at {address[0]}:{address[1]}. This process stops. To move the member, stop the"
            " other process first. To make a second cluster with the same data, use grapevine backup and"
            " grapevine up --restore"
        )

    async def save(self, saved_state: Callable[[], SavedState]) -> None:
        """Writes the result of `saved_state` at startup or shutdown, when no vote depends on it.

        If that fails but an older file exists, the error is only logged. The member then has merely not
        recorded its new run. It does not vote until `save_surely` has succeeded.

        Raises:
            StateError: the write failed, and there is no older file.
        """
        try:
            await self._write(saved_state)
        except StateError as error:
            if not self._directory.path.exists():
                raise
            _log.error("%s. Its previous content is intact", error)

    async def save_surely(self, saved_state: Callable[[], SavedState]) -> None:
        """Writes the result of `saved_state`, and retries until that works.

        The caller sends no votes meanwhile, so a member that cannot store its promises does not vote.
        """
        logged_s = -math.inf
        while True:
            try:
                await self._write(saved_state)
            except StateError as error:
                if trio.current_time() - logged_s >= LOG_INTERVAL_S:
                    logged_s = trio.current_time()
                    _log.error(
                        "%s. This member keeps serving, but does not vote until it can write the file", error
                    )
                await trio.sleep(RETRY_MS / 1000)
            else:
                if logged_s > -math.inf:
                    _log.info("the state file can be written again: this member votes")
                return

    async def _write(self, saved_state: Callable[[], SavedState]) -> None:
        """Serializes writes. Each caller takes the state only once it holds the lock."""
        async with self._saving:
            await trio.to_thread.run_sync(self._directory.save, saved_state().to_plain())
