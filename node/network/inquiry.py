"""Puts one question of GRAPEVINE CONFIG to all other members: before a vote, or after it."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

import trio

from client.call import connect
from client.connection import NoAnswer
from client.phrases import Phrase
from client.resp import ErrorReply
from client.settings import as_dict
from node.network.endpoints import member_address

if TYPE_CHECKING:
    from gossip.service import Service
    from gossip.topology import MemberView

POLL_S: Final = 0.02
ASKED_AT_ONCE: Final = 64
OLDER: Final = "older"
SILENT: Final = "silent"

type Answer = Mapping[str, str] | str
"""The member's reason for each name that it refuses; or OLDER or SILENT."""

log = logging.getLogger("grapevine.cluster")


async def ask_members(
    service: Service, words: Sequence[str], revision: int, timeout_ms: float
) -> list[tuple[MemberView, Answer]]:
    """The answer of each other member, by address. It uses the task's login.

    Args:
        words: those after GRAPEVINE CONFIG.
        revision: of the settings. A member is asked again until it has applied that.
        timeout_ms: for each member.
    """
    others = [each for each in service.topology.members.values() if each.status != "left"]
    others = sorted((each for each in others if each.id != service.id), key=member_address)
    answers: dict[str, Answer] = {}
    places = trio.CapacityLimiter(ASKED_AT_ONCE)

    async def ask(member: MemberView) -> None:
        async with places:
            with trio.move_on_after(timeout_ms / 1000):
                answers[member.id] = await _answer_of(member, words, revision, timeout_ms)

    async with trio.open_nursery() as nursery:
        for member in others:
            if member.usable:
                nursery.start_soon(ask, member)
    return [(each, answers.get(each.id, SILENT)) for each in others]


async def _answer_of(member: MemberView, words: Sequence[str], revision: int, timeout_ms: float) -> Answer:
    try:
        async with connect(member_address(member), timeout_ms) as connection:
            while True:
                match await connection.request("GRAPEVINE", "CONFIG", *words):
                    case [int(seen), *_] if seen < revision:
                        await trio.sleep(POLL_S)
                    case [int(), *refused]:
                        return as_dict(refused)
                    case ErrorReply(text=text) if "unknown subcommand" in text or Phrase.CONFIG_USAGE.is_in(
                        text
                    ):
                        return OLDER
                    case other:
                        raise NoAnswer(f"it answers {other!r:.100}")
    except NoAnswer as reason:
        log.info("no answer of %s:%d to GRAPEVINE CONFIG %s: %s", member.host, member.port, words[0], reason)
        return SILENT
