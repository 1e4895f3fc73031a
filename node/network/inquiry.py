"""Puts one question of GRAPEVINE CONFIG to all other members: before a vote, or after it."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.call import connect
from client.connection import Connection, NoAnswer
from client.login import present_login
from client.settings import as_dict
from gossip.votes import VOTERS
from node.network.connection_pool import ConnectionPool
from node.network.endpoints import member_address

if TYPE_CHECKING:
    from gossip.service import Service
    from gossip.topology import MemberView

POLL_S: Final = 0.02
FIRST_POLL_S: Final = 0.000_1  # the decision was sent just before the question, and is about to be applied
KEPT_S: Final = 5.0
ASKED_AT_ONCE: Final = 64
SILENT: Final = "silent"
CONFIRMED: Final = "confirmed"
UNCHANGED_MS: Final = 250  # then a vote is faster, which needs only a majority

type Answer = Mapping[str, str] | str
"""The member's reason for each name that it refuses; or SILENT."""

log = logging.getLogger("grapevine.cluster")


class KeptConnections:
    """The connections to nodes, from one question to the next. Tools send their changes in a row."""

    def __init__(self) -> None:
        self.pool = ConnectionPool[Connection]()
        self.was_used = trio.Event()

    async def run(self) -> None:
        """Closes those that have been unused for KEPT_S, and all when it is cancelled."""
        try:
            while True:
                await self.was_used.wait()
                self.was_used = trio.Event()
                while not self.pool.is_empty:
                    await trio.sleep(KEPT_S)
                    self.pool.close_unused()
        finally:
            self.pool.close_all()


async def ask_members(
    service: Service,
    words: Sequence[str],
    revision: int,
    timeout_ms: float,
    kept: KeptConnections | None = None,
) -> list[tuple[MemberView, Answer]]:
    """The answer of each other member, by address. It uses the task's login.

    Args:
        words: those after GRAPEVINE CONFIG.
        revision: of the settings. A member is asked again until it has applied that.
        timeout_ms: for each member.
        kept: None for new connections, which also shows whether the login still works.
    """
    others = [each for each in service.topology.members.values() if each.status != "left"]
    others = sorted((each for each in others if each.id != service.id), key=member_address)
    waiting = (each for each in others if each.usable)
    answers: dict[str, Answer] = {}

    async def ask_some() -> None:
        for member in waiting:
            with trio.move_on_after(timeout_ms / 1000):
                answers[member.id] = await _answer_of(member, words, revision, timeout_ms, kept)

    async with trio.open_nursery() as nursery:
        for _ in range(min(len(others), ASKED_AT_ONCE)):
            nursery.start_soon(ask_some)
    return [(each, answers.get(each.id, SILENT)) for each in others]


async def is_unchanged(
    service: Service, registers: Sequence[str], parameters: Sequence[str], kept: KeptConnections
) -> bool:
    """Whether every member confirms that these registers stand as our topology shows them at the call.

    Then a change to their present values needs no vote. A newer value, whether decided or only about to be,
    has been accepted by some voter, or its proposer has sent it, or the voters have changed. Every member
    denies all three.

    Args:
        parameters: every other member must also use the cluster's setting of these.
    """
    topology = service.topology
    members = [each for each in topology.members.values() if each.status != "left"]
    software = topology.members[service.id].version  # an older release does not know the question
    if not all(each.usable and each.version == software for each in members):
        return False

    versions = {name: service.core.settled_version(name) for name in (VOTERS, *registers)}
    if None in versions.values():
        return False

    words = ["UNCHANGED", *(f"{version}:{name}" for name, version in versions.items()), *parameters]
    answers = await ask_members(service, words, 0, UNCHANGED_MS, kept)
    # Another process may have taken a member's address, so each confirms with its id.
    confirmed = {service.id, *(member.id for member, answer in answers if answer == {CONFIRMED: member.id})}
    return confirmed >= {*(each.id for each in members), *topology.voter_set.everyone()}


async def _answer_of(
    member: MemberView, words: Sequence[str], revision: int, timeout_ms: float, kept: KeptConnections | None
) -> Answer:
    address = member_address(member)
    dial = partial(Connection.open, address, timeout_ms)

    async def exchange(connection: Connection, is_new: bool) -> Answer:
        # A kept connection may have been dropped without notice, so it leaves half the time for a new one.
        return await _poll(connection, words, revision, timeout_ms if is_new else timeout_ms / 2)

    try:
        if kept is None or member.kind == "router":  # a router would count the connection among its clients
            async with connect(address, timeout_ms) as connection:
                return await _poll(connection, words, revision, timeout_ms)

        answer = await kept.pool.ask((address, present_login()), dial, exchange, repeat_after=(NoAnswer,))
        kept.was_used.set()
    except NoAnswer as reason:
        log.info("no answer of %s:%d to GRAPEVINE CONFIG %s: %s", member.host, member.port, words[0], reason)
        return SILENT
    return answer


async def _poll(connection: Connection, words: Sequence[str], revision: int, timeout_ms: float) -> Answer:
    """Raises NoAnswer."""
    pause_s = FIRST_POLL_S
    while True:
        match await connection.request("GRAPEVINE", "CONFIG", *words, timeout_ms=timeout_ms):
            case [int(seen), *_] if seen < revision:
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, POLL_S)
            case [int(), *refused]:
                return as_dict(refused)
            case other:
                raise NoAnswer(f"it answers {other!r:.100}")
