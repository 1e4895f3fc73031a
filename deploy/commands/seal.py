"""`grapevine seal`: gives the cluster bus of a running cluster its first key."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from client.call import call_ok
from client.errors import Failed
from client.inspection.node_view import NodeView
from client.text import many
from deploy.access_options import add_access
from deploy.commands.target import access_directory, any_member, find_directory
from deploy.local.access.bus_key import bus_key_file
from deploy.local.access.password import make_password, read_password
from deploy.operations.settings import cluster_members
from node.cluster.gossip_keys import SEALING_STEPS
from node.version import is_at_least

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Generates a key, and gives it to all members without a pause. They keep it in their directories."
        " Your copy is tls/gossip.keys in the directory of grapevine up, or else ./gossip.keys. You can"
        " repeat the command. See docs/operate/security.md."
    )
    add_access(parser)


def run(options: argparse.Namespace, screen: Screen) -> int:
    address = any_member(options)
    directory = access_directory(options) or find_directory(options)

    # A launcher gives the key in its directory to every process that it starts later.
    file = bus_key_file(directory) if directory else Path("gossip.keys")
    try:
        screen.note(seal(address, file.absolute(), dry_run=options.dry_run))
    except (Failed, OSError) as error:
        screen.failed(str(error))
        return 1
    return 0


def seal(address: Address, file: Path, *, dry_run: bool) -> str:
    """Returns a sentence for the user. Raises Failed, or OSError for the key file."""
    members = [_able(each) for each in trio.run(cluster_members, address).values()]
    if all(each.number("grapevine_gossip_sealed") for each in members) and not file.exists():
        return "the cluster bus already has a key"
    if dry_run:
        return f"would give {many(len(members), 'member')} the key in {file}"

    make_password(file.parent, file.name)
    trio.run(_take_steps, members, read_password(file.parent, file.name))
    return f"the cluster bus is sealed. A member that joins by hand needs --set gossip-key-file={file}"


async def _take_steps(members: list[NodeView], key: str) -> None:
    for step in SEALING_STEPS:
        for member in members:
            await call_ok(member.address, "GRAPEVINE", "CONFIG", "SEAL", step, key)


def _able(view: NodeView | str) -> NodeView:
    """A member that missed the key could never talk to the others again."""
    if isinstance(view, str):
        raise Failed(f"all members must answer ({view}): start that one, or remove it with CLUSTER FORGET")
    if not is_at_least(view.version, (0, 13)):
        raise Failed(f"{view.address} runs {view.version}: finish the upgrade first")
    return view
