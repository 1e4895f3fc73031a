"""Finds the routers that share this one's ports, and asks them.

Each has a port of its own, which gossip announces. A router greets all routers at its host before it accepts
clients, so its siblings know it before they can hear of one of its clients. It has gone when that port
refuses connections. Requests go there with the members' login, as

    GRAPEVINE SIBLING shared-port verb [argument ...]

The asking router has checked its client's rights by then.
"""

from __future__ import annotations

import logging
import secrets
import socket
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import trio

from client.connection import NoAnswer
from client.resp import ErrorReply
from client.resp import Reply as Parsed
from client.topology import Address
from node.commands.arguments import SYNTAX_ERROR, integer
from node.commands.client_filters import SIBLING_NOTE
from node.config.service_parameters import OWN_PORT
from node.engine.requests.phrases import Cause
from node.engine.requests.reply import BLOCKED, CommandError, Failure, Reply
from node.network.boundary import boundary
from node.network.member_pool import MemberPool

if TYPE_CHECKING:
    from gossip.service import Service
    from gossip.topology import MemberView
    from node.command_table import CommandSpec
    from node.config.config import Config
    from node.engine.requests.session import Session

log = logging.getLogger("grapevine.router")

ANSWER_S: Final = 2.0
GREET_AGAIN_S: Final = 1.0
CONNECTIONS_MAX: Final = 4  # to each sibling, so that a long CLIENT LIST delays no invalidation
# A client's id is its router's own port, followed by this many bits. JavaScript's numbers hold 53.
ID_BITS: Final = 37

type Answer = "Callable[[Session, list[bytes]], Reply]"


class Silent(CommandError):
    """A sibling runs, and has refused a request or not answered it. In that case, it may still run it."""

    def __init__(self, address: Address, reason: str) -> None:
        super().__init__(f"ERR the router at {address} shares this port, and has not done its part: {reason}")


class SiblingLinks:
    """Start `run` with `nursery.start`.

    Attributes:
        answers: the handler of each verb. It gets the arguments after the verb.
        is_stopping: this router is about to leave the ports.
        on_unpause: awaited when a sibling's client has sent CLIENT UNPAUSE.
        on_ended: called with an own port when every router that has had it so far has ended.
    """

    def __init__(self, config: Config, service: Service) -> None:
        self._service = service
        self.own_port = config.integer(OWN_PORT)
        self.shared_port = config.integer("port") or config.integer("tls-port")
        self.answers: dict[bytes, Answer] = {b"GREET": self._on_greeting, b"SERVES": self._on_serves}
        self.is_stopping = False
        self.on_unpause: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self.on_ended: Callable[[int], None] = lambda _port: None
        self._pool = MemberPool(config, CONNECTIONS_MAX)
        self._run_id = secrets.token_hex(8).encode()
        self._run_ids: dict[int, bytes] = {}  # the siblings', by own port
        self._incoming: set[Session] = set()  # the siblings' connections to this router
        self._greeted: set[MemberView] = set()
        self._nursery: trio.Nursery | None = None

    @property
    def ports(self) -> list[int]:
        """The siblings' own ports."""
        return sorted(self._run_ids)

    @property
    def incoming_count(self) -> int:
        """The open connections from siblings."""
        return sum(each.fd >= 0 for each in self._incoming)

    def first_client_id(self) -> int:
        """It is random, so that a client of an earlier run is not mistaken for a new one."""
        return (self.own_port << ID_BITS) + secrets.randbits(ID_BITS - 1) + 1

    def owner_of(self, client_id: int) -> int | None:
        """The own port of the sibling that would have this client; None if no sibling would."""
        port = client_id >> ID_BITS
        return port if port in self._run_ids else None

    def is_at_own_port(self, session: Session) -> bool:
        """Whether this client speaks to this router alone."""
        return session.local_address.endswith(f":{self.own_port}")

    def start(self, work: Callable[..., Awaitable[object]], *args: object) -> None:
        """Starts a task that may run as long as the router."""

        async def run() -> None:
            with boundary("a request to the routers of this port"):
                await work(*args)

        assert self._nursery is not None
        self._nursery.start_soon(run)

    def in_task(self, work: Callable[..., Awaitable[Reply]], session: Session, *args: object) -> Reply:
        """Blocks the client until `work(session, *args)` has its reply."""

        async def answer() -> None:
            reply: Reply = Failure(b"ERR internal error: the log has the details")
            try:
                reply = await work(session, *args)
            except CommandError as error:
                reply = error.failure
            finally:
                session.unblock(reply)

        self.start(answer)
        return BLOCKED

    # --- finding them ---------------------------------------------------------------------------------

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Reports `started` when the routers that gossip knows have been greeted."""
        async with trio.open_nursery() as self._nursery:
            version = await self._greet_all()
            task_status.started()
            while True:
                with trio.move_on_after(GREET_AGAIN_S):
                    await self._service.wait_changed(version)
                version = await self._greet_all()

    async def _greet_all(self) -> int:
        """Returns the version of the topology that it went by."""
        topology = self._service.topology
        me = self._service.core.meta
        beside = {
            each
            for each in topology.members.values()
            if each.kind == "router" and each.usable and each.host == me.host and each.port != me.port
        }
        self._greeted &= beside
        async with trio.open_nursery() as nursery:
            for member in beside - self._greeted:
                nursery.start_soon(self._greet, member)
            # Gossip cannot tell a frozen router from a dead one. Its port can.
            await self.ask_each(self._run_ids.keys() - {each.port for each in beside}, b"SERVES")
        return topology.version

    async def _greet(self, member: MemberView) -> None:
        try:
            reply = await self._request(member.port, b"GREET", self.own_port, self._run_id)
        except NoAnswer as error:
            log.debug("cannot greet a router yet: %s", error)
            return
        if isinstance(reply, bytes):
            self._meet(member.port, reply)
        elif isinstance(reply, ErrorReply) and not _is_of_stranger(reply):
            log.warning("cannot greet the router at port %d: %s", member.port, reply.text)
            return
        self._greeted.add(member)

    def _on_greeting(self, _session: Session, words: list[bytes]) -> Reply:
        if len(words) != 2:
            raise CommandError(SYNTAX_ERROR)
        self._meet(integer(words[0], low=1, high=65_535), words[1])
        return self._run_id

    def _meet(self, port: int, run_id: bytes) -> None:
        if self._run_ids.get(port) != run_id:
            self._run_ids[port] = run_id
            self.on_ended(port)

    def _on_serves(self, _session: Session, _words: list[bytes]) -> Reply:
        return int(not self.is_stopping)

    async def hand_over(self) -> bool:
        """Notes that this router stops. Returns whether a sibling goes on accepting clients."""
        self.is_stopping = True
        return 1 in await self.ask_each(self.ports, b"SERVES")

    # --- asking ---------------------------------------------------------------------------------------

    async def ask(self, port: int, *words: bytes | int) -> Parsed:
        """The reply of one sibling, within ANSWER_S; None if it has gone. Raises Silent."""
        run_id = self._run_ids.get(port)
        if run_id is None:
            return None
        try:
            reply = await self._request(port, *words)
        except NoAnswer as error:
            if not await _refuses_connections(self._address(port)):
                raise Silent(self._address(port), str(error)) from None
        else:
            if not isinstance(reply, ErrorReply):
                return reply
            if not _is_of_stranger(reply):
                raise Silent(self._address(port), reply.text)
        if self._run_ids.get(port) == run_id:  # otherwise its next run has greeted meanwhile
            del self._run_ids[port]
            self._pool.keep(set(map(self._address, self._run_ids)))
            self.on_ended(port)
        return None

    async def ask_each(self, ports: Iterable[int], *words: bytes | int) -> list[Parsed | Silent]:
        """The outcomes of `ask`, in the order of the ports."""
        outcomes: dict[int, Parsed | Silent] = dict.fromkeys(ports)

        async def ask(port: int) -> None:
            try:
                outcomes[port] = await self.ask(port, *words)
            except Silent as error:
                outcomes[port] = error

        async with trio.open_nursery() as nursery:
            for port in outcomes:
                nursery.start_soon(ask, port)
        return list(outcomes.values())

    async def _request(self, port: int, *words: bytes | int) -> Parsed:
        with trio.move_on_after(ANSWER_S):
            return await self._pool.ask(
                self._address(port), b"GRAPEVINE", b"SIBLING", self.shared_port, *words
            )
        raise NoAnswer(f"no reply within {ANSWER_S:g} s")

    def _address(self, port: int) -> Address:
        return Address(self._service.core.meta.host, port)

    # --- answering ------------------------------------------------------------------------------------

    def extend(self, spec: CommandSpec) -> CommandSpec:
        """The router's row for a command. CLIENT PAUSE must not hold the request that ends it."""
        if spec.name in ("auth", "grapevine"):
            spec = replace(spec, internal_flags=spec.internal_flags | {"while_paused"})
        otherwise = spec.handler
        if spec.name != "grapevine" or otherwise is None:
            return spec

        def answer(session: Session, args: list[bytes]) -> Reply:
            is_of_sibling = args[1].lower() == b"sibling"
            return self._answer(session, args[2:]) if is_of_sibling else otherwise(session, args)

        return replace(spec, handler=answer)

    def _answer(self, session: Session, words: list[bytes]) -> Reply:
        if session.user.limited and session.user.name != session.engine.members_user:
            raise CommandError("NOPERM only an unrestricted user or masteruser can speak as a router")
        if integer(words[0]) != self.shared_port or not self.is_at_own_port(session):
            raise CommandError(Cause.NO_SIBLING.told())
        has_verb = len(words) >= 2 and words[1] in self.answers
        if not has_verb or not session.may_block:
            raise CommandError(SYNTAX_ERROR)
        session.notes = {**(session.notes or {}), SIBLING_NOTE: True}
        session.is_metered = False
        self._incoming = {each for each in (*self._incoming, session) if each.fd >= 0}
        return self.answers[words[1]](session, words[2:])


def raise_if_silent(outcomes: Iterable[Parsed | Silent]) -> None:
    """What a sibling has not told is unknown, and must not pass for nothing."""
    for each in outcomes:
        if isinstance(each, Silent):
            raise each


def _is_of_stranger(reply: ErrorReply) -> bool:
    """Whether the other process shares other ports, or none."""
    return Cause.NO_SIBLING.is_in(reply.text) or reply.text.startswith("ERR unknown subcommand")


async def _refuses_connections(address: Address) -> bool:
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    try:
        with trio.move_on_after(ANSWER_S), trio.socket.socket(family) as probe:
            await probe.connect(tuple(address))
    except OSError as error:
        return isinstance(error, ConnectionError)  # a listener that closes resets what waits
    return False
