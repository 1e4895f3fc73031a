"""Connects to another member and logs in with `masteruser` and `masterauth`.

Background jobs use `dial_member`, which also runs in the simulator. Other tasks use `open_member`, or
member_pool.py if they ask often.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from client.connection import Connection
from client.login import Login, acting_as
from client.resp import encode_command
from node.network.endpoints import member_address

if TYPE_CHECKING:
    from client.topology import Address
    from gossip.topology import Topology
    from node.config.config import Config
    from node.network.background_jobs import BackgroundJobs, PeerConnection


class Caller(Protocol):
    """The member that connects."""

    @property
    def topology(self) -> Topology: ...

    @property
    def background_jobs(self) -> BackgroundJobs: ...

    @property
    def login(self) -> tuple[bytes, ...]:
        """The AUTH command; empty without a password."""
        ...


class LoginRefused(OSError):
    """The member refuses `masteruser` and `masterauth`. The text is its reply."""


def member_login(config: Config) -> Login:
    return Login(config.text("masteruser"), config.text("masterauth"))


async def open_member(config: Config, address: Address, timeout_ms: float) -> Connection:
    """Returns a connection that parses its replies. Raises as `Connection.open`."""
    with acting_as(member_login(config)):
        return await Connection.open(address, timeout_ms)


async def dial_member(node: Caller, member_id: str, *, insist: bool = False) -> PeerConnection:
    """Returns a connection for a background job. The caller sets the deadline.

    Args:
        insist: a wrong password is an error. Otherwise it shows in the replies, if the member needs one.
    Raises:
        OSError: the member is unknown or cannot be reached; LoginRefused with `insist`.
    """
    member = node.topology.members.get(member_id)
    if member is None:
        raise OSError(f"member {member_id} is unknown")
    line = await node.background_jobs.dial(*member_address(member))
    try:
        if login := node.login:
            answer = await line.ask(encode_command(*login), b"\r\n")
            if insist and answer.startswith(b"-WRONGPASS"):
                raise LoginRefused(answer[1:].strip().decode("utf-8", "replace"))
    except BaseException:
        line.abandon()
        raise
    return line


async def dial_within(node: Caller, member_id: str, limit_ms: int, *, insist: bool = False) -> PeerConnection:
    """Like `dial_member`, with a deadline. Raises OSError when it has passed."""
    lines: list[PeerConnection] = []

    async def dial() -> None:
        lines.append(await dial_member(node, member_id, insist=insist))

    if not await node.background_jobs.within(limit_ms, dial()):
        raise OSError(f"no connection within {limit_ms} ms")
    return lines[0]


async def ask_member(node: Caller, member_id: str, commands: list[tuple[bytes, ...]]) -> list[bytes]:
    """Returns the replies without line ends. Each must be one line. Raises as `dial_member`."""
    line = await dial_member(node, member_id)
    try:
        said = await line.ask(b"".join(encode_command(*words) for words in commands), b"\r\n", len(commands))
    finally:
        line.abandon()
    return said.split(b"\r\n")[:-1]
