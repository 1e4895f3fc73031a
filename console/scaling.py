"""The scale action: changes the number of shards and replicas.

The cluster moves to a wanted shape by itself (docs/operate/scaling.md), but cannot start or stop
processes. If `grapevine up` supervises it on this machine, the console runs `grapevine scale` as a
separate process, which outlives the router. That command checks no password, so the console first checks
the user's ACL.
"""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import trio

from client.call import connect
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.node_view import NodeView, Views
from client.topology import Address, BadView
from console.actions import ActionFailed, ConfirmedAction
from console.text import warnings
from deploy.local.ports import cluster_directory
from deploy.local.record import RecordError, read_record
from deploy.local.report import Reporter
from deploy.local.spawn import grapevine_argv, last_words
from deploy.operations.scale_local import forecast, scalable
from deploy.operations.scale_remote import check_shape, prepare_surplus, reach
from gossip.shape import Shape, ShapeError

READ_BYTES: Final = 4_096
KEPT_CHARS: Final = 10_000  # of the command's output


async def plan_scale(fields: Mapping[str, str], members: Views) -> ConfirmedAction:
    """Plans scaling to the `shards` and `replicas` in `fields`.

    Raises:
        ActionFailed: the shape is impossible now, or the user lacks permission.
    """
    shape = wanted_shape(fields)
    nodes = [
        address
        for address, each in members.items()
        if isinstance(each, NodeView) and each.role != "router" and each.cluster
    ]
    if not nodes:
        raise ActionFailed("a stand-alone node cannot be scaled")
    home = _home(members)
    if home is None:
        views = [each for each in members.values() if isinstance(each, NodeView)]
        return _set_wanted_shape(shape, nodes, warnings(await check_shape(views, shape)))
    directory, address = home
    await _check_rights(address)
    try:
        record = scalable(directory)
        found = await forecast(record.plan(directory), record, shape)
    except (Failed, RecordError) as error:
        raise ActionFailed(str(error)) from None
    if found is None:
        raise ActionFailed(f"the cluster has {shape} already")

    # The command runs with --yes, so the dialog has to ask all that it would.
    down = " ".join(map(str, found.down))
    if fields.get("down", down) != down:
        raise ActionFailed("nothing has changed: a node has failed or returned meanwhile, so check again")
    words = ["scale", "--yes", "--dir", str(directory), "--shards", str(shape.shards)]
    words += ["--replicas", str(shape.replicas)]
    text = f"The cluster goes {found.text}. It stays available."
    if shape.nodes < len(nodes):
        text += " Surplus nodes hand over their slots, then they and their files are removed."
    text += warnings(found.findings)
    return ConfirmedAction(text, partial(_scale, words), long=True, warned=True, pinned={"down": down})


def wanted_shape(fields: Mapping[str, str]) -> Shape:
    """Parses `shards` and `replicas`. Raises ActionFailed if they are invalid."""
    try:
        return Shape(int(fields.get("shards", "")), int(fields.get("replicas", "")))
    except ShapeError as error:
        raise ActionFailed(str(error).replace("--", "")) from None
    except ValueError:
        raise ActionFailed("enter the number of shards and of replicas per shard") from None


def _set_wanted_shape(shape: Shape, nodes: Sequence[Address], harm: str) -> ConfirmedAction:
    """Scales a cluster whose processes the operator starts and stops."""
    more = shape.nodes - len(nodes)
    text = f"The cluster will have {shape}. It redistributes slots and replicas, and stays available."
    if more > 0:
        text += f" More nodes are needed: start {more}, and the cluster assigns their roles."
    elif more < 0:
        text += f" Afterwards, stop the surplus nodes ({-more})."

    async def do(reporter: Reporter) -> str:
        try:
            await reach(nodes[0], shape, reporter, trio.Event())
            failures = await prepare_surplus(nodes[0], shape, reporter)
        except (Failed, NoAnswer, BadView) as error:
            raise ActionFailed(str(error)) from None

        # The page keeps only the end of a job, and the dialog has said to stop those nodes.
        if failures:
            raise ActionFailed(
                f"the cluster has {shape}, but do not stop the surplus nodes yet: {'; '.join(failures)}."
                " Fix that, and scale to the same topology again"
            )
        return f"The cluster has {shape}."

    return ConfirmedAction(text + harm, do, long=True)


def _home(members: Views) -> tuple[Path, Address] | None:
    """The directory and one node of this cluster, if a local launcher supervises it.

    A remote process may have the same pid as a local one, so the address must also match.
    """
    for address, each in members.items():
        if isinstance(each, NodeView) and each.role != "router":
            directory = cluster_directory(each.pid)
            try:
                record = read_record(Path(directory)) if directory else None
            except RecordError as error:
                raise ActionFailed(str(error)) from None
            if record is not None:
                plan = record.plan(Path(directory))
                own = [plan.client_address_of(port) for port in plan.node_ports]
                if address in (*own, *plan.listed_addresses([each]).values()):
                    return Path(directory).absolute(), address
    return None


async def _check_rights(address: Address) -> None:
    try:
        async with connect(address) as connection:
            reply = await connection.request("ACL", "WHOAMI")
            if isinstance(reply, bytes):
                reply = await connection.request("ACL", "DRYRUN", reply, "CLUSTER", "SHAPE", "1", "0")
    except NoAnswer as error:
        raise ActionFailed(str(error)) from None
    if reply != b"OK":
        raise ActionFailed("you may not scale: your user needs +cluster|shape +acl|whoami +acl|dryrun")


async def _scale(words: list[str], reporter: Reporter) -> str:
    process = await trio.lowlevel.open_process(
        grapevine_argv(words),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    )
    assert process.stdout is not None
    output = ""
    async with process.stdout:
        while data := await process.stdout.receive_some(READ_BYTES):
            output = (output + data.decode("utf-8", "replace"))[-KEPT_CHARS:]
            if text := last_words(output[: output.rfind("\n") + 1]):
                reporter.progress(f"{text[0].upper()}{text[1:]}")
    last = last_words(output).removeprefix("grapevine: ")
    if await process.wait():
        raise ActionFailed(last or "grapevine scale failed without output")
    return f"{last[0].upper()}{last[1:]}."
