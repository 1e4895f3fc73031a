"""Answers whether stopping a node loses data. Everything that stops, restarts or kills a node asks here.

    before the signal   is_last_copy and finds_data_again: does the data outlive this process?
    after the signal    find_unsaved: is the process still saving, so that a kill would lose that?

A node that cannot be asked is unknown, never harmless.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from enum import Enum
from typing import Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.node_view import NodeView
from client.resp import ErrorReply
from client.save_request import POLL_INTERVAL_S, save_now
from client.settings import parameters, settings_at
from client.topology import Address, BadView, parse_info

DATA_FILES: Final = ("appendonly", "appenddirname", "appendfilename", "dbfilename")
AT_SIGTERM: Final = "shutdown-on-sigterm"
ADD_REPLICAS_OR_FORCE: Final = "add replicas (grapevine scale --replicas 1), or accept the loss with --force"


class Unsaved(Enum):
    """Why a node has not exited. The first three values are those of `grapevine_shutdown` in INFO."""

    SERVING = "no"  # it has not begun to save, as with `shutdown-on-sigterm safe`
    SAVING = "saving"  # to its disk, or to a replica that lags
    REFUSED = "refused"
    UNKNOWN = "unknown"


def saves_data(values: Mapping[str, str]) -> bool:
    """Whether a node with these parameters writes its data to disk. A missing `save` counts as empty."""
    return values.get("appendonly") == "yes" or bool(values.get("save") and values.get("dbfilename") != "")


def saves_at_stop(values: Mapping[str, str], shutdown: Sequence[str] | None = None) -> bool:
    """As `saves_data`. The options of this SHUTDOWN, or else of SIGTERM, override the `save` rules."""
    options = values.get(AT_SIGTERM, "").split() if shutdown is None else shutdown
    rules = "" if "nosave" in options else "always" if "save" in options else values.get("save", "")
    return saves_data({**values, "save": rules})


def needs_snapshot(values: Mapping[str, str], shutdown: Sequence[str] | None = None) -> bool:
    """Whether a node with these parameters stays if its last snapshot fails. A log does not change that."""
    options = values.get(AT_SIGTERM, "").split() if shutdown is None else shutdown
    return "force" not in options and saves_at_stop({**values, "appendonly": "no"}, options)


async def fails_last_snapshot(address: Address, shutdown: Sequence[str] | None = None) -> bool:
    """Has the node try a snapshot, if it needs one to end. False if it cannot be asked."""
    try:
        values = await parameters(address, "save", "dbfilename", AT_SIGTERM)
        if not needs_snapshot(values, shutdown) or await save_now(address) is not False:
            return False

        # A node that got its own signal has cancelled that snapshot for its last one.
        while await find_unsaved(address) is Unsaved.SAVING:  # noqa: ASYNC110 - another process
            await trio.sleep(POLL_INTERVAL_S)
        info = parse_info(await call(address, "INFO", "persistence"), address)
    except Failed, NoAnswer, BadView:
        return False
    return info.get("rdb_last_bgsave_status") == "err"


def is_last_copy(view: NodeView, views: Collection[NodeView]) -> bool:
    """Whether this is a primary with slots that has no replica which may be promoted."""
    replicas = (each for each in views if each.primary_id == view.id)
    return bool(view.owned) and all(each.info.get("grapevine_promotable") == "0" for each in replicas)


async def finds_data_again(
    address: Address, then: Mapping[str, str] | None = None, shutdown: Sequence[str] | None = None
) -> bool:
    """Whether the node saves its data, and its next process loads those files.

    Args:
        then: the configuration of the next process, which a launcher starts after SIGTERM. None: the node
            gets SHUTDOWN, and starts with its present parameters. The cluster's settings override both.
        shutdown: the options, if the launcher sends SHUTDOWN in place of SIGTERM.
    Raises:
        Failed: the node cannot be asked.
    """
    now = await parameters(address, "save", AT_SIGTERM, *DATA_FILES)
    saves = saves_data(now) if then is None else saves_at_stop(now, shutdown)
    then = {**(now if then is None else then), **await settings_at(address)}
    return saves and all(now.get(name) == then.get(name) for name in DATA_FILES)


async def refuse_data_loss(
    view: NodeView,
    views: Collection[NodeView],
    name: str,
    then: Mapping[str, str] | None = None,
    shutdown: Sequence[str] | None = None,
    remedy: str = ADD_REPLICAS_OR_FORCE,
) -> None:
    """Raises Failed unless the node's data outlives its restart. See `finds_data_again` for the rest."""
    if is_last_copy(view, views) and not await finds_data_again(view.address, then, shutdown):
        raise Failed(
            f"{name} has no replica that can take over and would not find its data on disk: {remedy}"
        )


async def find_unsaved(address: Address, *, may_save: bool = True, is_orphan: bool = False) -> Unsaved | None:
    """Why a node that was told to stop has not exited. None if a kill loses nothing that it could still save.

    That holds for a replica, whose primary has the data.

    Args:
        may_save: False if the node is known to have nothing to save. It then need not answer, unless it
            merely refuses our login: a node that still serves is saving, or has failed to.
        is_orphan: it is a replica whose primary is gone.
    """
    try:
        info = parse_info(await call(address, "INFO", "server", "persistence", "replication"), address)
    except (NoAnswer, BadView) as error:
        is_serving = isinstance(error, BadView) or "WRONGPASS" in str(error)
        return Unsaved.UNKNOWN if may_save or is_serving else None
    if info.get("role") != "master" and not is_orphan:
        return None
    if "shutdown_in_milliseconds" in info:
        return Unsaved.SAVING
    found = next((each for each in Unsaved if each.value == info.get("grapevine_shutdown")), None)
    # After a failure, the tries may follow each other without a pause.
    is_hopeful = info.get("rdb_bgsave_in_progress") == "1" and info.get("rdb_last_bgsave_status") != "err"
    if found is not None and may_save and is_hopeful:
        return Unsaved.SAVING
    return None if found is Unsaved.SERVING and not may_save else found


class SaveProgress:
    """Tells a long snapshot from one that hangs. A replica that is killed in it needs a full sync."""

    def __init__(self) -> None:
        self._written_keys: dict[Address, str] = {}

    async def has_advanced(self, address: Address) -> bool:
        """Whether the node's snapshot has got more keys since the last call."""
        try:
            info = parse_info(await call(address, "INFO", "persistence"), address)
        except NoAnswer, BadView:
            return False

        before = self._written_keys.get(address)
        written = self._written_keys[address] = info.get("current_save_keys_processed", "0")
        return written not in ("0", before)


async def stop_again(address: Address, shutdown: Sequence[str] | None = None) -> None:
    """Repeats the stop of a node that has not obeyed SIGTERM, and asks for the same last save.

    Args:
        shutdown: the options, if it has got SHUTDOWN instead.
    """
    if shutdown is None:
        options = ""
        with suppress(Failed):  # CONFIG may be disabled
            options = (await parameters(address, AT_SIGTERM)).get(AT_SIGTERM, "")
        shutdown = ["SAVE"] if "save" in options.split() else []

    with suppress(NoAnswer):  # it exits without a reply
        await call(address, "SHUTDOWN", *shutdown)


async def busy_error(address: Address) -> str:
    """The node's error if a script keeps it from saving; else ''."""
    try:
        reply = await call(address, "PING")
    except NoAnswer:
        return ""
    return reply.text if isinstance(reply, ErrorReply) and reply.text.startswith("BUSY") else ""


async def refuses_login(address: Address) -> bool:
    """Whether the node runs, and does not let this process in."""
    try:
        reply = await call(address, "PING")
    except NoAnswer as error:
        return "WRONGPASS" in str(error)
    return isinstance(reply, ErrorReply) and reply.code == "NOAUTH"
