"""The commands whose slots Python must find: in a cursor, in an argument, or among several keys.

Each function returns the encoded reply, and raises CommandError or Broken.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from client.resp import encode_command
from gossip.slots import slot_of
from node.commands import find_command
from node.commands.slot_migration import read_slot
from node.engine.data.whole_databases import home_of
from node.engine.requests.reply import CommandError
from router.proxy import fan_out
from router.proxy.request import Request, run_here
from router.proxy.retries import Retries
from router.proxy.scratch import count_distinct
from router.proxy.split import split

if TYPE_CHECKING:
    pass


async def ask_named_slot(retries: Retries, request: Request) -> bytes:
    """A subcommand of CLUSTER that names its slot."""
    client, links, name, words = request
    if name == "cluster|flushslot":
        client.wrote_to(read_slot(words[2]))
    else:
        run_here(client, words)  # checks the arguments
    return await retries.ask(links, int(words[2]), encode_command(*words))


async def scan(retries: Retries, request: Request) -> bytes:
    """SCAN."""
    _, links, _, words = request
    if links.identity.whole:
        return await retries.ask(links, home_of(links.identity.database), encode_command(*words))
    slot = fan_out.scan_slot(words[1])
    if slot is None:
        raise CommandError("ERR invalid cursor")
    reply = await retries.ask(links, slot, encode_command(*words))
    last = next((last for first, last, _ in links.routes.ranges if first <= slot <= last), slot)
    return fan_out.scanned(reply, last)


async def split_by_slot(retries: Retries, request: Request) -> bytes:
    """A command with the rule `split_in_python`."""
    client, links, _, words = request
    spec = find_command(words)
    assert spec is not None
    return await split(partial(retries.ask_each, links), client, spec, words)


async def count_merged(retries: Retries, request: Request) -> bytes:
    """PFCOUNT of keys on several nodes."""
    reads = [(slot_of(key), encode_command("GET", key)) for key in request.words[1:]]
    values = await retries.ask_each(request.links, reads)
    return fan_out.first_error(values) or count_distinct(values)
