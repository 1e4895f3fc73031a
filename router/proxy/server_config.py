"""CONFIG GET and CONFIG REWRITE at a drop-in, whose clients see one server with one redis.conf."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from itertools import compress, count
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from client.resp import as_bytes
from node.config.service_parameters import UNIX_SOCKETS
from node.config.siblings import Siblings
from node.engine.requests.reply import CommandError
from node.engine.requests.steps import Steps
from node.lifecycle.launcher_link import LauncherLink
from node.monitoring.slices import run_in_slices
from node.network.member_requests import member_login
from router.conf_record import OF_THE_LAUNCHER, ConfRecord, read_conf_record

if TYPE_CHECKING:
    from node.config.config import Config

log = logging.getLogger("grapevine.router")

_OF_THE_ROUTER: Final = ("port", "tls-port", "bind", *UNIX_SOCKETS)


def followed_conf(config: Config) -> ConfRecord | None:
    """The redis.conf that this router's launcher follows, if any."""
    siblings = Siblings.of(config)
    with suppress(Failed):  # monitoring must go on; the next start reports a damaged record
        return None if siblings is None else read_conf_record(siblings.directory)
    return None


async def stand_alone_config(reply: bytes, config: Config) -> bytes:
    """A primary's encoded reply to CONFIG GET, with the values of the server that the client has dialled."""
    values = {name: config.show(name) or "" for name in _OF_THE_ROUTER}
    if (record := followed_conf(config)) is not None:
        values |= {name: record.own[name] for name in OF_THE_LAUNCHER}
    return await run_in_slices(with_values(reply, values | {"cluster-enabled": "no"}))


def with_values(reply: bytes, values: Mapping[str, str]) -> Steps[bytes]:
    """An encoded reply to CONFIG GET, in either protocol, with other values for these parameters."""
    if not reply.startswith((b"*", b"%")):
        return reply

    yield
    # After the head, each parameter has four lines, once the values with line ends are whole again.
    lines = reply.split(b"\r\n")
    line_count = int(lines[0][1:]) * (4 if reply.startswith(b"%") else 2) + 2
    at = 4
    while len(lines) > line_count:
        end = at + 1
        missing_bytes = int(lines[at - 1][1:]) - len(lines[at])
        while missing_bytes > 0:
            missing_bytes -= len(lines[end]) + 2
            end += 1
        lines[at:end] = [b"\r\n".join(lines[at:end])]
        at += 4

    yield
    own = {name.encode(): as_bytes(value) for name, value in values.items()}
    for at in compress(count(4, 4), map(own.__contains__, map(bytes.lower, lines[2::4]))):
        value = own[lines[at - 2].lower()]
        lines[at - 1 : at + 1] = b"$%d" % len(value), value
    return b"\r\n".join(lines)


async def rewrite_conf(config: Config) -> bytes:
    """Has the launcher rewrite the `followed_conf`. Returns the encoded reply, or raises CommandError."""
    siblings = Siblings.of(config)
    assert siblings is not None
    try:
        with closing(LauncherLink.connect(siblings.directory)) as link:
            refusal = await link.ask(member_login(config), "rewrite")
    except OSError:
        raise CommandError("ERR Rewriting config file: no launcher answers. Run grapevine up again") from None

    if refusal:
        raise CommandError(refusal[0])
    return b"+OK\r\n"


async def keep_for_restarts(config: Config, pairs: Sequence[tuple[str, str]]) -> None:
    """Has the launcher, if there is one, start its processes with these values of KEPT_BY_LAUNCHER."""
    if not pairs or (siblings := Siblings.of(config)) is None:
        return
    try:
        with closing(LauncherLink.connect(siblings.directory)) as link:
            refusal = await link.ask(member_login(config), "keep", *map("=".join, pairs))
    except OSError:
        refusal = ["no launcher answers"]

    if refusal:
        log.warning("a process that restarts will have the former %s: %s", pairs[0][0], refusal[0])
