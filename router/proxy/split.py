"""Splits JSON.MSET, and the commands in a batch. The compiled forwarding splits the others."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from foundation.slots import slot_of
from node.engine.requests.databases import name_refusal
from node.engine.requests.reply import CommandError
from router.proxy import fan_out
from router.proxy.scratch import content_of, run_apart

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.engine.proxy.forwarding import Client

ROOT_PATHS: Final = (b"$", b".")
OTHER_TYPE: Final = b"-Existing key has wrong Redis type"  # as RedisJSON words it

AskEach = Callable[[Sequence[tuple[int, bytes]]], Awaitable[list[bytes]]]  # requests, each with its slot


async def split(ask: AskEach, client: Client, spec: CommandSpec, words: list[bytes]) -> bytes:
    """Runs a JSON.MSET with keys of several slots. An error in one slot does not undo the others."""
    check_groups(spec, words)
    positions = spec.key_positions(words)
    for at in positions:  # a node would refuse only that part
        if refusal := name_refusal(client, words[at]):
            raise CommandError(refusal)
    if error := await _try_documents(ask, client, words, positions):
        return error

    writes = parts_of(spec, words)
    for slot, _ in writes:
        client.wrote_to(slot)
    return join_of_parts(spec)(await ask(writes))


def check_groups(spec: CommandSpec, words: list[bytes]) -> None:
    """Raises the CommandError of a malformed command whose parts would look right."""
    if not spec.has_whole_groups(words):
        raise CommandError(f"ERR wrong number of arguments for '{spec.name}' command")
    if spec.key_specs[0].counted and words[spec.key_specs[0].begin].startswith(b"0"):
        raise CommandError("ERR invalid numkeys value")


def parts_of(spec: CommandSpec, words: list[bytes]) -> list[tuple[int, bytes]]:
    """The requests, each with its slot: one for each slot of a write, or for each key of a read, in order."""
    positions = spec.key_positions(words)
    if "write" not in spec.flags:
        return [(slot_of(words[at]), encode_command(*spec.part(words, [at]))) for at in positions]
    by_slot: dict[int, list[int]] = {}
    for at in positions:
        by_slot.setdefault(slot_of(words[at]), []).append(at)
    return [(slot, encode_command(*spec.part(words, chosen))) for slot, chosen in by_slot.items()]


def join_of_parts(spec: CommandSpec) -> fan_out.Join:
    """The function that merges the replies to `parts_of`."""
    if spec.proxy == "split_sum":
        return fan_out.total
    return fan_out.all_succeeded if "write" in spec.flags else fan_out.concatenated


async def _try_documents(
    ask: AskEach, client: Client, words: list[bytes], positions: list[int]
) -> bytes | None:
    """The error that one node would give this JSON.MSET, whose parts can each be wrong on their own.

    It runs the command on copies. A document that is only replaced needs no copy, just its type. For a key
    that the user may not read, only the new value is checked.
    """
    edited = {words[at] for at in positions if words[at + 1] not in ROOT_PATHS}
    reads = {words[at]: [b"JSON.GET" if words[at] in edited else b"JSON.TYPE", words[at]] for at in positions}
    reads = {key: read for key, read in reads.items() if _permits(client, read)}
    found = await ask([(slot_of(key), encode_command(*read)) for key, read in reads.items()])

    copies: list[Sequence[bytes]] = []
    for key, reply in zip(reads, found, strict=True):
        if reply.startswith(OTHER_TYPE):
            copies.append((b"SET", key, b""))
        elif reply.startswith(b"-"):
            return reply
        elif key in edited and (text := content_of(reply)) is not None:
            copies.append((b"JSON.SET", key, b"$", text))

    tried = list(words)
    for at in positions:
        if words[at] not in reads:
            tried[at + 1] = b"$"
    return fan_out.first_error([run_apart([*copies, tried])])


def _permits(client: Client, words: list[bytes]) -> bool:
    command = client.engine.registry.get(words[0].decode().lower())
    assert command is not None
    return not client.user.limited or client.user.check(command, words, client.database)[0] == 0
