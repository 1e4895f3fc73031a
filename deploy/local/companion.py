"""The places in a launcher's life at which other parts can act."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from deploy.local.last_save import LastSave
    from deploy.local.launched import Launched


class Companion:
    """Accompanies a cluster from its start to its stop. A subclass overrides the steps that it needs."""

    holds_clients = False
    """Whether this start needs `before_clients`."""

    loads_backup = False
    """Whether that step replaces the data. After a failure, the next start repeats it."""

    defers_replicas = False
    """Whether the replicas of a new cluster start only after that step, with the routers."""

    async def before_clients(self, cluster: Launched) -> None:
        """The nodes serve, and the routers have not started. Failed fails the start."""

    def on_open(self, cluster: Launched) -> None:
        """The data counts as the clients' now, and they are about to be admitted. Failed fails the start."""

    async def before_ready(self, cluster: Launched) -> None:
        """All processes serve, and the launcher is about to say so. Failed fails the start."""

    async def run(self, cluster: Launched) -> None:
        """Runs from the first stage on, and is cancelled when the processes have ended."""

    async def take_order(self, cluster: Launched, words: Sequence[str]) -> list[str] | None:
        """A member's order: returns what to tell it, or None if it is for another. Failed refuses it."""
        del cluster, words
        return None

    async def after_nodes_end(self, cluster: Launched, last_save: LastSave) -> None:
        """The nodes' last files are written; a SHUTDOWN's sender waits. Skipped if no client could write.

        Failed is reported, and the stop goes on, with the exit status 1. A second Ctrl-C cancels this step.
        """

    def undo_first_start(self, cluster: Launched) -> None:
        """No client has used the stopped cluster, so the next start is a first one. It may raise OSError."""
