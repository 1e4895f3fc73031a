"""Runs a transaction with keys of several slots, if it is only a batch and `router-split-batches` is on.

Cache libraries wrap their `set_many`, `get_many` and `delete_many` in MULTI. No command of such a batch
depends on another key, so it becomes one transaction for each slot. That gives the promise of a split MSET: a
key's value and TTL change together, but other clients may see a part of the keys, and a shard may fail alone.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import trio

from client.inspection.crossslot import SPLITS
from client.resp import encode_array
from node.commands import find_command
from node.engine.proxy.batches import DISCARDED, Plan
from node.engine.requests.databases import name_refusal
from node.engine.requests.reply import CommandError
from router.proxy.crossslot import CrossSlot
from router.proxy.split import check_groups, join_of_parts, parts_of

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.config.config import Config
    from node.engine.proxy.forwarding import Client
    from router.proxy.fan_out import Join
    from router.proxy.node_connections import NodeConnections
    from router.proxy.retries import Retries

COMMANDS_PER_TURN: Final = 2_000  # planning them takes a few milliseconds, and then other clients run


def new_plan() -> Plan:
    """The plan of a batch without commands."""
    return Plan(find_command, _divided)


def _divided(spec: CommandSpec, words: list[bytes]) -> tuple[list[tuple[int, bytes]], Join]:
    try:
        check_groups(spec, words)
    except CommandError as error:  # as on one server, the other commands run
        reply = b"-%b\r\n" % error.failure.text
        return [], lambda _: reply
    return parts_of(spec, words), join_of_parts(spec)


def _name_refusal(client: Client, plan: Plan) -> bytes | None:
    """A node would refuse only the part with that key."""
    for key in plan.written_keys:
        if refusal := name_refusal(client, key):
            return refusal
    return None


class Batches:
    """Runs the batches of one router.

    Attributes:
        count: how many it has split since it started.
    """

    def __init__(self, config: Config, retries: Retries) -> None:
        self._config = config
        self._retries = retries
        self.count = 0

    def send(self, client: Client, _words: list[bytes]) -> bool:
        """The gatherer of EXEC. It leaves a refusal or a long batch to `run`."""
        queued = client.queued
        if len(queued) > COMMANDS_PER_TURN or not self._config.flag(SPLITS):
            return False

        plan = new_plan()
        if not all(map(plan.add, queued)) or _name_refusal(client, plan) or not plan.send(client):
            return False
        self.count += 1
        return True

    async def run(self, client: Client, links: NodeConnections, queued: Sequence[list[bytes]]) -> bytes:
        """EXEC of commands with keys of several slots, for a client that watches nothing.

        Raises:
            CommandError: they are no batch, or are refused. None of them has run.
            Broken: as `Retries.ask` does.
        """
        lead = client.lead
        client.lead = None
        if not self._config.flag(SPLITS):
            raise CrossSlot(may_split=True)

        plan = new_plan()
        for number, words in enumerate(queued, 1):
            if not plan.add(words):
                raise CrossSlot
            if number % COMMANDS_PER_TURN == 0:
                await trio.lowlevel.checkpoint()
        if refusal := _name_refusal(client, plan):
            raise CommandError(DISCARDED + refusal)

        requests, counts = plan.requests(lead)
        for slot, _ in requests if plan.written_keys else ():
            client.wrote_to(slot)
        self.count += 1
        return await _joined(plan, await self._retries.ask_each(links, requests, counts))


async def _joined(plan: Plan, replies: Sequence[bytes]) -> bytes:
    results = []
    for result in plan.results(replies):
        results.append(result)
        if len(results) % COMMANDS_PER_TURN == 0:
            await trio.lowlevel.checkpoint()
    return encode_array(results)
