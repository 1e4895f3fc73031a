"""CONFIG GET and CONFIG REWRITE at a drop-in, whose clients see one server with one redis.conf."""

from __future__ import annotations

import logging
import os
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from node.config.service_parameters import UNIX_SOCKETS
from node.config.siblings import CONF_RECORD, LAUNCHER_LOCK, OWN_CONF_RECORD, Siblings
from node.context import process_of
from node.engine.proxy.reply_values import with_values
from node.engine.reports.info_sections import file_identity
from node.engine.reports.kept import checked, do_not_keep, keep_until_changed
from node.engine.requests.reply import CommandError
from node.lifecycle.launcher_link import LauncherLink
from node.network.member_requests import member_login
from router.conf_record import OF_THE_LAUNCHER, ConfRecord, read_drop_in_record
from router.proxy.hidden_cluster import hides_cluster

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.proxy.forwarding import Client

log = logging.getLogger("grapevine.router")

_OF_THE_ROUTER: Final = ("port", "tls-port", "bind", *UNIX_SOCKETS)
STAND_ALONE_NAMES: Final = frozenset(
    map(str.encode, (*_OF_THE_ROUTER, *OF_THE_LAUNCHER, "cluster-enabled", "dir"))
)


def followed_conf(config: Config) -> ConfRecord | None:
    """The redis.conf that this router's launcher follows, if any."""
    siblings = Siblings.of(config)
    with suppress(Failed):  # monitoring must go on; the next start reports a damaged record
        return None if siblings is None else read_drop_in_record(siblings.directory)
    return None


def followed_conf_path(config: Config) -> str | None:
    """The path of the `followed_conf`. As a Kept, it is read again only when one of the files has changed."""
    keep_until_changed(config)
    directory = Path(config.text("dir")).absolute().parent
    for name in (LAUNCHER_LOCK, CONF_RECORD, OWN_CONF_RECORD):
        checked(file_identity, os.fsencode(directory / name))

    siblings = Siblings.of(config)
    try:
        record = None if siblings is None else read_drop_in_record(siblings.directory)
    except Failed, OSError:  # as there
        do_not_keep()
        return None
    return None if record is None else record.path


def stand_alone_config(reply: bytes, config: Config) -> bytes:
    """A primary's encoded reply to CONFIG GET, with the values of the server that the client has dialled."""
    return with_values(reply, STAND_ALONE_NAMES, partial(_stand_alone_values, config))


def _stand_alone_values(config: Config) -> dict[str, str]:
    values = {name: config.show(name) or "" for name in _OF_THE_ROUTER}
    if (record := followed_conf(config)) is not None:
        values |= {name: value for name, value in record.own.items() if name in OF_THE_LAUNCHER}
    if (siblings := Siblings.of(config)) is not None:  # in a node's, a backup job would find only one shard
        values["dir"] = str(siblings.directory)
    return values | {"cluster-enabled": "no"}


def gather_config(client: Client, _words: list[bytes]) -> bool:
    """The gatherer for CONFIG GET."""

    def join(replies: list[bytes]) -> bytes:
        [reply] = replies
        return stand_alone_config(reply, process_of(client).config) if hides_cluster(client) else reply

    slots = client.pool.links.routes.slots[:1]
    return bool(slots) and client.gather(slots, join)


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
