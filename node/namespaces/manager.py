"""Makes the changes of NAMESPACE SET and DEL last, and brings them to the other nodes.

    a member              a row of the cluster's settings, which the voters decide (node/cluster/settings.py)
    a stand-alone node    the file `namespaces.json` in its directory

Both are read before the data is loaded, so nothing is evicted without them.

Stand-alone replicas and following clusters share no voters with their source. They get its changes whole, in
forms that Redis, Valkey and older versions skip:

    in a snapshot    the aux field `namespaces-1`
    in the stream    REPLCONF capa namespaces-1 capa <changes>

Nothing installs these from the node's own files, where they may be outdated.
"""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol

from foundation.durable_files import replace_file
from gossip.register import ChangeRefused, NoMajority
from node.config.config import Config, StartError
from node.config.namespace_definitions import Definition, Definitions, from_text, to_text
from node.config.own_paths import NAMESPACES_FILE, own_path
from node.config.parameter_kinds import BadValue
from node.namespaces.catalog import Catalog

if TYPE_CHECKING:
    from gossip.topology import Topology
    from node.engine.requests.engine import Engine
    from node.engine.sockets.pump import Pump
    from node.network.background_jobs import BackgroundJobs

FILE_FORMAT: Final = 1
RETRY_MS: Final = 1_000
NAMESPACES_FIELD: Final = b"namespaces-1"
NAMESPACES_COMMAND: Final = (b"REPLCONF", b"capa", NAMESPACES_FIELD, b"capa")

type Edit = Callable[[Definitions], Definitions]
"""Makes the new changes from the present ones, or raises BadValue. A vote may call it several times."""

log = logging.getLogger("grapevine.node")


class Voters(Protocol):
    """The cluster that decides a member's namespaces."""

    @property
    def topology(self) -> Topology: ...

    @property
    def leads(self) -> bool:
        """Whether this node is its shard's primary."""
        ...

    async def change(self, edit: Callable[[str], str]) -> None:
        """See `NamespaceManager.change_in_cluster`."""
        ...


class NamespaceManager:
    """One node's namespaces. Raises StartError as Catalog does.

    Args:
        leads_stream: whether the node may add to its replication stream now.

    Attributes:
        voters: set when the node has become a member.
        encoded: the changes as other nodes get them; None if there has never been one.
    """

    def __init__(
        self, config: Config, pump: Pump, jobs: BackgroundJobs, leads_stream: Callable[[], bool]
    ) -> None:
        self._converts_log = config.converts_log
        self._pump = pump
        self._jobs = jobs
        self._leads_stream = leads_stream
        self.voters: Voters | None = None
        self._path = own_path(config, NAMESPACES_FILE)
        self.catalog = Catalog(pump.engine, config)
        self.encoded: bytes | None = None
        self._is_unsent = False  # the readers of our stream may lack the changes
        self._followed: Definitions | None = None  # the source's changes, until they are decided here
        self._is_proposing = False
        if config.is_member and os.path.exists(self._path):  # Path.exists can raise
            log.warning("a member ignores %s: set those namespaces again, and remove the file", self._path)

    def _install(self, changes: Definitions) -> None:
        self.catalog.install(changes)
        self.encoded = to_text(changes).encode()
        self.resend()
        self._send()

    # --- a stand-alone node -------------------------------------------------------------------------------

    def read_file(self) -> None:
        """Installs the saved changes. Raises StartError if they cannot be read."""
        try:
            saved = json.loads(self._path.read_bytes())
            if saved["format"] != FILE_FORMAT:
                raise ValueError(f"it has format {saved['format']}, and this version reads {FILE_FORMAT}")
            changes = from_text(str(saved["changes"]))
        except FileNotFoundError:
            return
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise StartError(
                f"cannot use {self._path} ({error}): restore it, or remove it and define the namespaces again"
            ) from error
        self._install(changes)

    def change_here(self, edit: Edit) -> None:
        """Saves a change, and then installs it. Raises BadValue, also if it cannot be saved."""
        changes = edit(self.catalog.changes)
        if changes != self.catalog.changes:
            self._save(changes)
            self._install(changes)

    def _save(self, changes: Definitions) -> None:
        try:
            replace_file(
                self._path, json.dumps({"format": FILE_FORMAT, "changes": to_text(changes)}).encode()
            )
        except OSError as error:
            raise BadValue(f"cannot write {self._path}: {error.strerror}") from error

    # --- a member -----------------------------------------------------------------------------------------

    def take_decision(self, text: str | None) -> None:
        """Installs the cluster's changes. Raises BadValue if this version cannot read them."""
        if text is None:  # perhaps the node has moved to another cluster
            self.catalog.install({})
            self.encoded = None
        elif text.encode() != self.encoded:
            self._install(from_text(text))

    async def change_in_cluster(self, edit: Edit) -> None:
        """Returns when the change is decided, and the members that answer have installed it.

        Raises:
            ChangeRefused, NoMajority: see Service.propose.
        """

        def edit_text(text: str) -> str:
            try:
                return to_text(edit(from_text(text)))
            except BadValue as reason:
                raise ChangeRefused(str(reason)) from None

        assert self.voters is not None
        await self.voters.change(edit_text)

    # --- stand-alone replicas and following clusters ------------------------------------------------------

    def resend(self) -> None:
        """Call it when a reader resumes our stream. It may have been Redis, which skips the changes."""
        self._is_unsent = True

    def tick(self) -> None:
        """Call it periodically."""
        self._send()
        self._start_proposal()

    def _send(self) -> None:
        engine = self._pump.engine
        if self._is_unsent and self.encoded is not None and engine.effects.active and self._leads_stream():
            self._is_unsent = False
            engine.effects.append(0, [*NAMESPACES_COMMAND, self.encoded])
            self._pump.interrupt()

    def receive(self, encoded: bytes) -> None:
        """Replaces our changes by those of our primary, or of the source that our cluster follows."""
        try:
            if self.voters is None and encoded != self.encoded:
                self._install(from_text(encoded.decode()))  # first, because a replica cannot refuse
                self._save(self.catalog.changes)
            elif self._follows():
                self._followed = from_text(encoded.decode())
                self._start_proposal()
        except ValueError as reason:
            log.warning("cannot keep the namespaces that have arrived by replication: %s", reason)

    def pass_on(self, encoded: bytes) -> None:
        """Takes the changes in the node's own files. Only a converted AOF needs them, for its snapshot."""
        if self._converts_log:
            self.encoded = encoded

    def _follows(self) -> bool:
        voters = self.voters
        return voters is not None and voters.topology.follow.mode == "following" and voters.leads

    def _start_proposal(self) -> None:
        if self._followed is not None and not self._is_proposing:
            self._is_proposing = self._jobs.start_own(self._propose)

    async def _propose(self) -> None:
        try:
            while self._followed not in (None, self.catalog.changes):  # newer ones may arrive meanwhile
                await self.change_in_cluster(lambda _present: self._followed or {})
            self._followed = None
        except (ChangeRefused, NoMajority) as error:
            log.warning("the source's namespaces are not shared with the cluster yet: %s", error)
            await self._jobs.pause(RETRY_MS)
            if not self._follows():
                self._followed = None
        finally:
            self._is_proposing = False


def manager_of(engine: Engine) -> NamespaceManager | None:
    """None for an engine outside a whole node, as in the simulator."""
    return getattr(engine.context, "namespaces", None)


def namespace_facts(engine: Engine) -> dict[bytes, bytes]:
    """The aux fields for a snapshot."""
    manager = manager_of(engine)
    return {} if manager is None or manager.encoded is None else {NAMESPACES_FIELD: manager.encoded}


def resend_namespaces(engine: Engine) -> None:
    """See `NamespaceManager.resend`."""
    if (manager := manager_of(engine)) is not None:
        manager.resend()


def missing_namespaces(engine: Engine, encoded: bytes) -> list[Definition]:
    """The namespaces of a snapshot whose names this node lacks. Raises ValueError if they cannot be read."""
    namespaces = engine.keyspace.namespaces
    ours = set() if namespaces is None else {each.name for each in namespaces.limits}
    return [each for each in from_text(encoded.decode()).values() if each and each.name not in ours]
