"""`grapevine seal`: gives the cluster bus of a running cluster its first key."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import call_ok
from client.errors import Failed
from client.inspection.discovery import members_at
from client.inspection.node_view import NodeView
from client.text import many
from deploy.access_options import add_access
from deploy.commands.target import any_member
from deploy.local.access.password import make_password
from node.cluster.gossip_keys import SEALING_STEPS
from node.config.key_file import load_keyring
from node.version import is_at_least

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.commands.screen import Screen

KEY_FILE: Final = Path("gossip.keys")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        f"Gives all members the key in ./{KEY_FILE} without a pause, and generates that file if it is"
        " missing. You can repeat the command. See docs/operate/security.md."
    )
    add_access(parser)


def run(options: argparse.Namespace, screen: Screen) -> int:
    try:
        screen.note(seal(any_member(options), KEY_FILE.absolute(), dry_run=options.dry_run))
    except (Failed, OSError, ValueError) as error:
        screen.failed(str(error))
        return 1
    return 0


def seal(address: Address, file: Path, *, dry_run: bool) -> str:
    """Returns a sentence for the user. Raises Failed, or OSError and ValueError for the key file."""
    members = [_able(each) for each in trio.run(members_at, address).values()]
    if not any(each.number("grapevine_gossip_accepts_plain") for each in members):
        return "the cluster bus already has a key"
    if dry_run:
        return f"would give {many(len(members), 'member')} the key in {file}"

    origin = f"the key that was already in {file}" if file.exists() else "a new key"
    make_password(file.parent, file.name)
    if (key := load_keyring("the key file", str(file)).keys[0]) is None:
        raise Failed(f"{file} begins with `none`: move it away, or put a key into its first line")
    trio.run(_take_steps, members, key.hex())
    return (
        f"the cluster bus has {origin}. A member that joins by hand can name it: --set gossip-key-file={file}"
    )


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
