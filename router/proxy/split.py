"""Splits the commands whose rows say `split_in_python`. The compiled forwarding splits MGET, MSET and DEL."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from gossip.slots import slot_of
from node.engine.requests.reply import CommandError
from router.proxy import fan_out
from router.proxy.dedicated_connections import CROSSSLOT
from router.proxy.scratch import content_of, run_apart

if TYPE_CHECKING:
    from node.commands.table import CommandSpec

ROOT_PATHS: Final = (b"$", b".")

AskEach = Callable[[Sequence[tuple[int, bytes]]], Awaitable[list[bytes]]]  # requests, each with its slot


async def split(
    ask: AskEach, wrote_to: Callable[[int], None], spec: CommandSpec, words: list[bytes]
) -> bytes:
    """Runs a command with keys of several slots.

    A read becomes one request per key, and the replies are joined in order. A write becomes one request per
    slot, and an error in one slot does not undo the others.
    """
    if not spec.has_whole_groups(words):
        raise CommandError(f"ERR wrong number of arguments for '{spec.name}' command")
    positions = spec.key_positions(words)
    if "write" not in spec.flags:
        reads = [(slot_of(words[at]), encode_command(*spec.part(words, [at]))) for at in positions]
        return fan_out.concatenated(await ask(reads))
    if spec.key_specs[0].counted and words[spec.key_specs[0].begin].startswith(b"0"):
        raise CommandError("ERR invalid numkeys value")
    options = words[positions[-1] + spec.key_specs[0].step :]
    if any(word.lower() in (b"nx", b"xx") for word in options):  # no node sees all the keys
        raise CommandError(CROSSSLOT)
    if spec.group == "json" and (error := await _try_documents(ask, words, positions)):
        return error
    by_slot: dict[int, list[int]] = {}
    for at in positions:
        by_slot.setdefault(slot_of(words[at]), []).append(at)
    for slot in by_slot:
        wrote_to(slot)
    writes = [(slot, encode_command(*spec.part(words, chosen))) for slot, chosen in by_slot.items()]
    return fan_out.all_succeeded(await ask(writes))


async def _try_documents(ask: AskEach, words: list[bytes], positions: list[int]) -> bytes | None:
    """The error that one node would give this JSON.MSET, whose parts can each be wrong on their own.

    It runs the command on copies. A document that is only replaced needs no copy, just its type.
    """
    edited = {words[at] for at in positions if words[at + 1] not in ROOT_PATHS}
    keys = list(dict.fromkeys(words[at] for at in positions))
    found = await ask(
        [(slot_of(key), encode_command("JSON.GET" if key in edited else "JSON.TYPE", key)) for key in keys]
    )
    copies: list[Sequence[bytes]] = []
    for key, reply in zip(keys, found, strict=True):
        if reply.startswith(b"-WRONGTYPE"):
            copies.append((b"SET", key, b""))
        elif reply.startswith(b"-NOPERM"):  # the user may only write, so the nodes judge paths and types
            words = [
                b"$" if at - 1 in positions and words[at - 1] == key else each
                for at, each in enumerate(words)
            ]
        elif reply.startswith(b"-"):
            return reply
        elif key in edited and (text := content_of(reply)) is not None:
            copies.append((b"JSON.SET", key, b"$", text))
    return fan_out.first_error([run_apart([*copies, words])])
