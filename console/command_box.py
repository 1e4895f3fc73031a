"""The command box: which typed commands run at once, which are asked for twice, and which need a terminal."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeGuard

from client.call import connect
from client.connection import REDIRECTS_MAX, Connection, ConnectionLost, NotConnected
from client.inspection.databases import enter_database
from client.resp import ErrorReply, Reply, encode_command
from client.topology import Address, BadView, moved_target
from client.units import size
from node.command_table import CommandSpec
from node.commands import all_commands, find_command
from node.commands.help import written
from node.commands.syntax import parse
from node.config.config_file import split_bytes

ANSWER_MS: Final = 5_000
REPLY_BYTES_MAX: Final = 16 << 20  # a router holds the reply, at several times this size


class CannotRun(Exception):
    """The line is no command for here; the text says why."""


def read_line(line: bytes) -> tuple[list[bytes], CommandSpec | None]:
    """The words of a line, and the row of its command; None: we know no such command, the node may.

    Raises:
        CannotRun: no words, or a quote is open.
    """
    try:
        words = split_bytes(line)
    except ValueError as error:
        raise CannotRun(f"{error}") from None
    if not words:
        raise CannotRun("type a command")
    spec = find_command(words)
    if spec is not None and spec.console == "terminal":
        raise CannotRun(f"{spec.name.replace('|', ' ').upper()} needs a persistent connection: use redis-cli")
    return words, spec


def redacted_line(words: Sequence[bytes], spec: CommandSpec | None) -> str:
    """What the page shows in place of a line with credentials; '' when the line has none."""
    if spec is None or (redacted := spec.redacted(words)) == list(words):
        return ""
    return b" ".join(word or b'""' for word in redacted).decode("utf-8", "replace")


def why_ask(words: Sequence[bytes], spec: CommandSpec | None) -> str:
    """What it may destroy, or change for everybody; '' when it can run at once."""
    if spec is None:
        return "The console does not know this command or its effects."
    if spec.console == "run" or spec.word == "help":
        return ""
    name = spec.name.replace("|", " ").upper()
    if spec.console == "script":
        return f"{name} runs or changes scripts, which can modify any data."
    if "admin" in spec.flags:
        return f"{name} changes how servers work. {spec.summary}"
    if not spec.accepts(len(words)):
        return ""  # the node will say how it is written
    keys = spec.keys_of(words)
    if "write" in spec.flags and not keys:
        return f"{name} can affect all stored data. {spec.summary}"
    if any("delete" in access for _, access in keys):
        return f"{name} deletes. {spec.summary}"
    return ""


def is_for_all_shards(words: Sequence[bytes], spec: CommandSpec | None) -> bool:
    """Whether a command names no key and concerns what every shard has, such as FLUSHDB or DBSIZE."""
    return (
        spec is not None
        and "request_policy:all_shards" in spec.tips
        and spec.accepts(len(words))
        and not spec.keys_of(words)
    )


def uses_database(spec: CommandSpec | None) -> bool:
    """Whether the selected database may matter. Other commands need no permission to select it."""
    if spec is None or spec.first_key or spec.key_specs or spec.group == "search":
        return True
    has_flag = not spec.internal_flags.isdisjoint({"selected_database", "unprefixed_database"})
    return has_flag or not spec.categories.isdisjoint({"keyspace", "read", "write"})


def hints() -> list[tuple[str, str, str]]:
    """For completion: name, arguments and purpose of each command that can be typed here."""
    rows = [sub for spec in all_commands() for sub in (spec.subcommands or (spec,))]
    return sorted(
        (spec.name.replace("|", " ").upper(), " ".join(map(written, parse(spec.arguments))), spec.summary)
        for spec in rows
        if spec.console != "terminal"
    )


async def ask(words: Sequence[bytes], address: Address, database: int = 0) -> Reply:
    """The reply, from wherever `address` sends us to. What could not be asked is an error reply too."""
    asking, received_bytes = list[bytes](), 0
    spec = find_command(words)
    runs_script = spec is not None and spec.group == "scripting" and bool(spec.key_specs)

    def count(count_bytes: int) -> None:
        nonlocal received_bytes
        received_bytes += count_bytes
        if received_bytes > REPLY_BYTES_MAX:
            raise ConnectionLost(
                f"the command ran, but its reply exceeds {size(REPLY_BYTES_MAX)}: use redis-cli"
            )

    for _ in range(REDIRECTS_MAX):
        try:
            async with connect(address, ANSWER_MS) as connection:
                connection.on_received = count
                if uses_database(spec) and isinstance(
                    entered := await _enter(connection, database), ErrorReply
                ):
                    return entered
                commands = [*asking, encode_command(*words)]
                reply = redirect = (await connection.pipeline(commands, timeout_ms=ANSWER_MS))[-1]
                if runs_script and _is_redirect(reply):
                    # A script can return any error. Only the node can redirect the same call without one.
                    commands[-1] = encode_command(words[0], b"", *words[2:])
                    redirect = (await connection.pipeline(commands, timeout_ms=ANSWER_MS))[-1]
            if not _is_redirect(redirect):
                return reply
            asking = [encode_command("ASKING")] if redirect.code == "ASK" else []
            _, address = moved_target(redirect.text, address)
        except (NotConnected, ConnectionLost, BadView) as error:
            return ErrorReply(str(error))
    return ErrorReply(f"still redirected after {REDIRECTS_MAX} nodes: slots are moving")


async def _enter(connection: Connection, database: int) -> Reply:
    hello = await connection.request("HELLO")  # a proxy calls itself standalone, and takes SELECT
    reply, _ = await enter_database(
        connection, database, sharded=isinstance(hello, list) and b"cluster" in hello
    )
    return reply


def _is_redirect(reply: Reply) -> TypeGuard[ErrorReply]:
    return isinstance(reply, ErrorReply) and reply.code in ("MOVED", "ASK")
