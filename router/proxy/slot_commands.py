"""The commands whose slots Python must find: in a cursor, in an argument, or among several keys.

Each function returns the encoded reply, and raises CommandError or Broken.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from client.resp import encode_command
from foundation.slots import slot_of
from node.commands import find_command
from node.commands.slot_migration import read_slot
from node.engine.commands.hll_commands import count_union
from node.engine.proxy.scan_steps import scan_step
from node.engine.requests.reply import CommandError
from router.proxy import fan_out
from router.proxy.hidden_cluster import refuse_if_hidden
from router.proxy.request import Request, run_here
from router.proxy.retries import Retries
from router.proxy.scratch import content_of
from router.proxy.split import split

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client


def gather_named_slot(client: Client, words: list[bytes]) -> bool:
    """The gatherer of a subcommand of CLUSTER that reads the slot that it names."""
    try:
        refuse_if_hidden(client)
        run_here(client, words)  # checks the arguments
    except CommandError:  # `ask_named_slot` replies with it
        return False
    return client.gather((int(words[2]),), fan_out.all_succeeded)


async def ask_named_slot(retries: Retries, request: Request) -> bytes:
    """A subcommand of CLUSTER that names its slot."""
    client, links, name, words = request
    refuse_if_hidden(client)
    if name == "cluster|flushslot":
        client.wrote_to(read_slot(words[2]))
    else:
        run_here(client, words)  # checks the arguments
    return await retries.ask(links, int(words[2]), encode_command(*words))


async def scan(retries: Retries, request: Request) -> bytes:
    """One SCAN, at the owner of the cursor's slot. Raises CommandError for an invalid cursor."""
    step = scan_step(request.links, request.words)
    if step is None:
        raise CommandError("ERR invalid cursor")
    return step([await retries.ask(request.links, step.slot, step.request)])


async def split_by_slot(retries: Retries, request: Request) -> bytes:
    """A command with the rule `split_in_python`."""
    client, links, _, words = request
    spec = find_command(words)
    assert spec is not None
    return await split(partial(retries.ask_each, links), client, spec, words)


def gather_sketches(client: Client, words: list[bytes]) -> bool:
    """The gatherer of PFCOUNT."""
    slots, requests = zip(*_sketch_reads(words), strict=True)
    return client.gather(slots, _distinct_count, requests)


async def count_merged(retries: Retries, request: Request) -> bytes:
    """PFCOUNT of keys on several nodes."""
    return _distinct_count(await retries.ask_each(request.links, _sketch_reads(request.words)))


def _sketch_reads(words: list[bytes]) -> list[tuple[int, bytes]]:
    return [(slot_of(key), encode_command(b"GET", key)) for key in words[1:]]


def _distinct_count(replies: Sequence[bytes]) -> bytes:
    return fan_out.first_error(replies) or count_union([*map(content_of, replies)])
