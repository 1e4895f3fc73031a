"""Logged-in connections to the source, over sockets (sockets.py) or simulated ones."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final, Protocol

from client.resp import ErrorReply, ProtocolError, Reply, ReplyParser, encode_command
from client.topology import Address, parse_fields
from gossip.follow_setting import FollowSetting
from node.follow.credentials import unseal
from node.follow.source_map import A_PROXY, Report, read_report

if TYPE_CHECKING:
    from node.follow.manager import FollowManager

REPLY_MS: Final = 3_000


class Pipe(Protocol):
    """A connection. Its coroutines raise OSError when it has ended."""

    async def send(self, data: bytes) -> None: ...

    async def receive(self, limit_ms: int) -> bytes:
        """The next bytes; empty if none arrive in time."""

    def close(self) -> None: ...


type Dial = Callable[[Address, str], Awaitable[Pipe]]
"""Connects within REPLY_MS, with `FollowSetting.tls`, or raises OSError."""


class SourceClient:
    """Sends requests to the servers of one source. All failures are OSError."""

    def __init__(self, manager: FollowManager, setting: FollowSetting) -> None:
        self._manager, self._setting = manager, setting
        self._password: bytes | None = None

    async def connect(self, address: Address) -> Pipe:
        setting = self._setting
        if self._password is None:
            try:
                self._password = unseal(setting.sealed_password, self._manager.config.text("masterauth"))
            except ValueError as error:
                raise OSError(str(error)) from None
        pipe = await self._manager.dial(address, setting.tls)
        try:
            if self._password or setting.user:
                user = (setting.user,) if setting.user else ()
                (reply,) = await self.ask(pipe, ("AUTH", *user, self._password))
                if isinstance(reply, ErrorReply):  # only its code: the text may quote the password
                    raise OSError(f"it refuses the user or password ({reply.code[:20]})")
        except BaseException:
            pipe.close()
            raise
        return pipe

    async def ask(self, pipe: Pipe, *commands: Sequence[bytes | str]) -> list[Reply]:
        await pipe.send(b"".join(encode_command(*words) for words in commands))
        parser, deadline_ms = ReplyParser(), self._manager.now_ms() + REPLY_MS
        replies: list[Reply] = []
        while len(replies) < len(commands):
            left_ms = deadline_ms - self._manager.now_ms()
            if left_ms <= 0:
                raise OSError(f"it did not reply within {REPLY_MS} ms")
            try:
                replies += parser.feed(await pipe.receive(left_ms))
            except ProtocolError as error:
                raise OSError(f"it does not speak Redis's protocol: {error}") from None
        return replies[: len(commands)]

    async def is_valkey(self, pipe: Pipe) -> bool:
        """Whether the server is Valkey 8 or later."""
        (reply,) = await self.ask(pipe, ("INFO", "server"))
        major = info_fields(reply).get("valkey_version", "").partition(".")[0]
        return major.isdecimal() and int(major) >= 8

    async def redisjson_version(self, pipe: Pipe) -> int:
        """That of the server's RedisJSON, such as 80800. 0 without it. Grapevine only lists that module."""
        server, modules = await self.ask(pipe, ("INFO", "server"), ("INFO", "modules"))
        if "grapevine_version" in info_fields(server):
            return 0

        found = re.search(r"module:name=ReJSON,ver=(\d{1,9})", _text(modules, "INFO"))
        return int(found[1]) if found else 0

    async def report(self, pipe: Pipe, address: Address, *, cluster: bool = False) -> Report:
        """Polls a server. `cluster`: it is known to be in cluster mode, which saves a round trip."""
        asked = self._manager.now_ms(), self._manager.unix_ms()
        # The offset comes first: slots that are still served afterwards had not left before it.
        commands = [("INFO", "replication"), ("INFO", "cluster"), ("CLUSTER", "NODES")]
        replies = await self.ask(pipe, *commands[: 3 if cluster else 2])
        info = info_fields(replies[0]) | info_fields(replies[1])
        is_router = info.get("grapevine_kind") == "router"  # it may hide its cluster
        if not cluster and (is_router or info.get("cluster_enabled") == "1"):
            return await self.report(pipe, address, cluster=True)
        if is_router:  # a proxy names the nodes only to tools
            _, replies[2] = await self.ask(pipe, ("INFO", "cluster", "local"), commands[2])
        nodes = _text(replies[2], "CLUSTER NODES") if cluster else ""
        try:
            report = read_report(info, nodes, address, by_hostname=self._setting.tls == "system")
        except ValueError as error:
            raise OSError(str(error)) from None
        report.asked_ms, report.asked_unix_ms = asked
        return report


def info_fields(reply: Reply) -> dict[str, str]:
    """Reads a reply to INFO. Raises OSError for any other reply."""
    return parse_fields(_text(reply, "INFO"))


def _text(reply: Reply, command: str) -> str:
    if isinstance(reply, bytes):
        return reply.decode("utf-8", "replace")
    if isinstance(reply, ErrorReply) and reply.code != "ERR":
        raise OSError(f"it refuses {command}: {reply.text[:200]}")
    raise OSError(f"{command} fails; {A_PROXY}")
