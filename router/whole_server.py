"""SHUTDOWN at a drop-in's port. It means the whole server, so the launcher carries it out.

deploy/local/owner_requests.py has the conversation. For our own tools, and in a cluster that no launcher
has started, SHUTDOWN ends only this router.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import trio

from client.login import acting_as
from client.save_request import save_now
from node.commands.server import NO_FAILOVER, shutdown, shutdown_options
from node.config.siblings import Siblings
from node.context import process_of
from node.engine.requests.reply import CommandError, Failure, Reply
from node.lifecycle.launcher_link import LauncherLink
from node.network.member_requests import member_login
from router.dump.sync import primary_addresses
from router.proxy.hidden_cluster import hides_cluster

if TYPE_CHECKING:
    from client.topology import Address
    from node.command_table import CommandSpec
    from node.config.config import Config
    from node.engine.requests.session import Session
    from node.network.background_jobs import BackgroundJobs


class WholeServer:
    """
    Args:
        stop: makes the router end its clients, and then call `outlast_nodes`.
    """

    def __init__(self, config: Config, jobs: BackgroundJobs, stop: Callable[[], None]) -> None:
        self._config = config
        self._siblings = Siblings.of(config) if config.text("router-mode") == "proxy" else None
        self._jobs = jobs
        self._stop = stop
        self._link: LauncherLink | None = None  # of the SHUTDOWN that the launcher has accepted
        self._sender: Session | None = None

    def extend(self, spec: CommandSpec) -> CommandSpec:
        """A router's row for this command."""
        return replace(spec, handler=self._shutdown) if spec.name == "shutdown" else spec

    async def outlast_nodes(self) -> bool:
        """After a SHUTDOWN, waits until all is saved. Its sender goes on when its connection closes.

        Returns whether the sender has got an error instead, which is still to be delivered.
        """
        if self._link is None or self._sender is None:
            return False

        with suppress(OSError):  # the launcher closes the link when it is done
            await self._link.send()
            if (refusal := await self._link.receive()) and self._sender.blocked:
                self._sender.unblock(Failure(refusal[0].encode()))
                return True
        return False

    def _shutdown(self, session: Session, args: list[bytes]) -> Reply:
        words = shutdown_options(args)
        if words == [b"abort"] or not hides_cluster(session):
            return shutdown(session, args)

        if self._siblings is None:
            if b"save" in words:
                return self._jobs.start(session, partial(_save_and_end, session, args))
            return shutdown(session, args)

        if b"failover" in words:
            raise CommandError(NO_FAILOVER)
        options = sorted({word.decode() for word in words} - {"safe"})
        return self._jobs.start(session, partial(self._ask_launcher, session, self._siblings, options))

    async def _ask_launcher(self, session: Session, siblings: Siblings, options: list[str]) -> Reply:
        """Returns only with an error."""
        try:
            with closing(LauncherLink.connect(siblings.directory)) as link:
                login = member_login(self._config)
                if refusal := await link.ask(login, "shutdown", siblings.own_name, *options):
                    return Failure(refusal[0].encode())

                self._link, self._sender = link, session
                self._stop()
                await trio.sleep_forever()
        except OSError:
            remedy = f"grapevine down --dir {siblings.directory}"
            return Failure(f"ERR Errors trying to SHUTDOWN. No launcher answers: run {remedy}".encode())


async def _save_and_end(session: Session, args: list[bytes]) -> Reply:
    """The primaries save, and then this router ends. It returns only with an error."""
    router = process_of(session)
    unsaved: list[Address] = []

    async def save(address: Address) -> None:
        if not await save_now(address):
            unsaved.append(address)

    with acting_as(router.users.member_login):
        async with trio.open_nursery() as nursery:
            for address in primary_addresses(router):
                nursery.start_soon(save, address)

    if unsaved and b"force" not in shutdown_options(args):
        raise CommandError(f"ERR Errors trying to SHUTDOWN. {min(unsaved)} has not saved: see its log")
    shutdown(session, args)
    await trio.sleep_forever()
