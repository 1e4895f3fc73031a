"""Runs a transaction with keys of several slots, if it is only a batch and `router-split-batches` is on.

Cache libraries wrap their `set_many`, `get_many` and `delete_many` in MULTI. No command of such a batch
depends on another key, so it becomes one transaction for each slot. That gives the promise of a split MSET: a
key's value and TTL change together, but other clients may see a part of the keys, and a shard may fail alone.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from client.inspection.crossslot import SPLITS
from client.resp import encode_array, encode_command
from gossip.slots import slot_of
from node.commands import find_command
from node.engine.requests.databases import name_refusal
from node.engine.requests.reply import CommandError
from router.proxy import fan_out
from router.proxy.crossslot import CROSSSLOT, NOT_SPLIT
from router.proxy.split import check_groups, join_of_parts, parts_of

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.config.config import Config
    from node.engine.proxy.forwarding import Client
    from router.proxy.node_connections import NodeConnections
    from router.proxy.retries import Retries

MULTI: Final = encode_command("MULTI")
EXEC: Final = encode_command("EXEC")
DISCARDED: Final = b"EXECABORT Transaction discarded because of: "
COMMANDS_PER_TURN: Final = 500  # planning them takes a few milliseconds, and then other clients run


class Step(NamedTuple):
    """How one queued command gets its reply: `join` of the next reply from each of `slots`."""

    slots: list[int]
    join: fan_out.Join


@dataclass(slots=True)
class Plan:
    """A batch, divided by slot.

    Attributes:
        commands: the encoded commands for each slot, in the client's order.
        steps: one for each queued command.
        writes: whether it is a batch of writes.
        written_keys: their keys.
    """

    commands: dict[int, list[bytes]] = field(default_factory=lambda: defaultdict(list))
    steps: list[Step] = field(default_factory=list)
    writes: bool = False
    written_keys: list[bytes] = field(default_factory=list)

    def add(self, words: list[bytes]) -> None:
        """Adds the next queued command. Raises CommandError with CROSSSLOT if the result is no batch."""
        spec = find_command(words)
        positions = spec.key_positions(words) if spec is not None and spec.accepts(len(words)) else []
        if spec is None or not positions:
            raise CommandError(CROSSSLOT)
        if not self.steps:
            self.writes = "write" in spec.flags
        if not (_is_plain_write(spec, words, positions) if self.writes else _is_plain_read(spec)):
            raise CommandError(CROSSSLOT)
        if self.writes:
            self.written_keys += (words[at] for at in positions)
        slots = {slot_of(words[at]) for at in positions}
        if len(slots) == 1:
            self._add_parts([(slots.pop(), encode_command(*words))], fan_out.all_succeeded)
        elif spec.splits_by_key:
            self._divide(spec, words)
        else:
            raise CommandError(CROSSSLOT)

    def _divide(self, spec: CommandSpec, words: list[bytes]) -> None:
        try:
            check_groups(spec, words)
        except CommandError as error:  # as on one server, the other commands run
            reply = b"-%b\r\n" % error.failure.text
            self._add_parts([], lambda _: reply)
        else:
            self._add_parts(parts_of(spec, words), join_of_parts(spec))

    def _add_parts(self, parts: Sequence[tuple[int, bytes]], join: fan_out.Join) -> None:
        for slot, command in parts:
            self.commands[slot].append(command)
        self.steps.append(Step([slot for slot, _ in parts], join))

    def requests(self, lead: bytes | None) -> tuple[list[tuple[int, bytes]], list[int]]:
        """Each slot with its request, and their numbers of replies. `lead`: the client's CLIENT CACHING."""
        requests = []
        counts = []
        for slot, commands in self.commands.items():
            sent = commands if len(commands) == 1 else [MULTI, *commands, EXEC]
            if lead is not None:
                sent = [lead, *sent]
            requests.append((slot, b"".join(sent)))
            counts.append(len(sent))
        return requests, counts

    async def reply(self, replies: Sequence[bytes]) -> bytes:
        """The reply to the client's EXEC, given the last reply to each of `requests`."""
        results = {
            slot: _results(reply, len(commands))
            for (slot, commands), reply in zip(self.commands.items(), replies, strict=True)
        }
        joined = []
        for number, (slots, join) in enumerate(self.steps, 1):
            joined.append(join([next(results[slot]) for slot in slots]))
            if number % COMMANDS_PER_TURN == 0:
                await trio.lowlevel.checkpoint()
        return encode_array(joined)


def _is_plain_read(spec: CommandSpec) -> bool:
    return "readonly" in spec.flags and spec.categories.isdisjoint(("blocking", "scripting"))


def _is_plain_write(spec: CommandSpec, words: list[bytes], positions: list[int]) -> bool:
    """Whether it sets, deletes or expires without a condition."""
    if "batch_write" not in spec.internal_flags:
        return False
    # The other keys and values may look like options.
    return not spec.is_conditional(spec.part(words, positions[:1]) if len(positions) > 1 else words)


def _results(reply: bytes, count: int) -> Iterator[bytes]:
    """The replies to the `count` commands of one slot."""
    if count == 1:
        yield reply
    elif reply.startswith(b"-"):  # EXECABORT would tell the client that nothing has run
        yield from [b"-" + reply[1:].removeprefix(DISCARDED)] * count
    else:
        yield from items_of(reply)


def items_of(array: bytes) -> Iterator[bytes]:
    """The encoded items of an encoded array."""
    start = array.index(b"\n") + 1
    while start < len(array):
        end = _end_of_reply(array, start)
        yield array[start:end]
        start = end


def _end_of_reply(data: bytes, at: int) -> int:
    """Where the encoded reply that begins at `at` ends."""
    missing = 1
    while missing:
        kind = data[at]
        end = data.index(b"\r\n", at)
        header = data[at + 1 : end]
        at = end + 2
        missing -= 1
        if kind in b"$=!" and header != b"-1":
            at += int(header) + 2
        elif kind in b"*~":
            missing += max(int(header), 0)
        elif kind in b"%":
            missing += 2 * int(header)
    return at


class Batches:
    """Runs the batches of one router.

    Attributes:
        count: how many it has split since it started.
    """

    def __init__(self, config: Config, retries: Retries) -> None:
        self._config = config
        self._retries = retries
        self.count = 0

    async def run(self, client: Client, links: NodeConnections, queued: Sequence[list[bytes]]) -> bytes:
        """EXEC of commands with keys of several slots, for a client that watches nothing.

        Raises:
            CommandError: they are no batch, or are refused. None of them has run.
            Broken: as `Retries.ask` does.
        """
        lead = client.lead
        client.lead = None
        if not self._config.flag(SPLITS):
            raise CommandError(NOT_SPLIT)

        plan = Plan()
        for number, words in enumerate(queued, 1):
            plan.add(words)
            if number % COMMANDS_PER_TURN == 0:
                await trio.lowlevel.checkpoint()
        for key in plan.written_keys:  # a node would refuse only that part
            if refusal := name_refusal(client, key):
                raise CommandError(DISCARDED + refusal)
        for slot in plan.commands if plan.writes else ():
            client.wrote_to(slot)
        self.count += 1
        return await plan.reply(await self._retries.ask_each(links, *plan.requests(lead)))
