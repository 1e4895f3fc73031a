"""Serves the commands at a drop-in's port that concern the whole server. The router checks their permissions.

    router --- rewrite ----------------> launcher    CONFIG REWRITE
           --- keep NAME=VALUE ... ---->             CONFIG SET of a password or a file for TLS
           <-- an error, or nothing ----

    router --- shutdown NAME OPTIONS --> launcher    the primaries save, while clients are still served
           <-- an error, or nothing ----             after an error all goes on, as with Redis
           --- nothing ---------------->             its other clients have ended
           <-- closes ------------------             the nodes have ended
           <-- or an error -------------             a last save has failed; the router is started again

launcher_link.py has the form of the messages.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from contextlib import closing, suppress

import trio

from client.errors import Failed
from client.login import Login, acting_as, log_in_as, present_login
from deploy.local.access.member_login import has_own_login
from deploy.local.access.user_edits import record_password
from deploy.local.last_save import LastSave
from deploy.local.launched import Launched
from deploy.local.life import LifeEvent
from deploy.local.orders import UNKNOWN_ORDER
from deploy.local.owner.overrides import mark_temporary
from deploy.local.owner.rewrite import rewrite_conf, write_settings
from deploy.local.refused_stop import NOT_SAVED, describe_refusal, find_unable_primary
from deploy.local.shared_settings import by_key, key_of
from deploy.operations.stopping import busy_error, refuses_login
from node.acl.users import DEFAULT
from node.lifecycle.launcher_link import LauncherLink, launcher_address
from router.conf_record import read_conf_record


class Shutdown:
    """An accepted SHUTDOWN. `router` names the process that got it, and `options` are in lower case."""

    def __init__(self, link: LauncherLink, router: str, options: Sequence[str]) -> None:
        self.router = router
        self.options = tuple(options)
        self.has_ended_clients = False
        self.refused = trio.Event()
        self._link = link

    async def end_clients(self) -> None:
        """Returns when that router serves nobody."""
        self.has_ended_clients = True
        with suppress(OSError):  # it has died, and its clients with it
            await self._link.send()
            await self._link.receive()

    async def refuse(self) -> None:
        """Returns when that router has taken the error for the sender."""
        with suppress(OSError):  # it closes the link then
            await self._link.send(NOT_SAVED)
            await self._link.receive()
        self.refused.set()

    def finish(self) -> None:
        """Lets that router exit."""
        self._link.close()


class OwnerRequests:
    """
    Attributes:
        shutdown: the request that stops the cluster, while there is one.
    """

    def __init__(self, cluster: Launched) -> None:
        self.shutdown: Shutdown | None = None
        self._cluster = cluster

    async def run(self) -> None:
        """Serves one request at a time, until it is cancelled."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK) as door:
            try:
                door.bind(launcher_address(self._cluster.plan.directory))
                door.listen()
                while True:
                    await trio.lowlevel.wait_readable(door)
                    with (
                        suppress(ConnectionError, PermissionError),  # the router has died, or it is none
                        door.accept()[0] as sock,
                        closing(LauncherLink(sock)) as link,
                    ):
                        sock.close()
                        await self._serve(link)
            except OSError as error:
                self._cluster.reporter.note(f"a drop-in's SHUTDOWN and CONFIG REWRITE will fail: {error}")

    async def _serve(self, link: LauncherLink) -> None:
        match await link.receive():
            case [user, password, "shutdown", router, *options]:
                await self._renew_login(Login(user, password))
                await self._shut_down(link, router, options)
            case [user, password, "rewrite"]:
                await self._renew_login(Login(user, password))
                await self._rewrite(link)
            case [_, _, "keep", *changes]:
                await self._keep(link, changes)
            case [_, _, "write", *changes]:
                await self._write(link, changes)
            case _:
                await link.send(UNKNOWN_ORDER)

    async def _renew_login(self, of_router: Login) -> None:
        """Clients may have changed the members' password since the launcher has read it."""
        own = present_login()
        if of_router == own:
            return

        # The old password may still work now, and end before the next request.
        is_newer = bool(of_router.password) and (of_router.user or DEFAULT) == (own.user or DEFAULT)
        if is_newer or await self._locked_nodes():
            with acting_as(of_router):
                is_admitted = not await self._locked_nodes()
            if is_admitted:
                log_in_as(of_router)

    async def _locked_nodes(self) -> list[str]:
        plan = self._cluster.plan
        return [each.name for each in plan.nodes() if await refuses_login(plan.address_of(each.port))]

    async def _rewrite(self, link: LauncherLink) -> None:
        try:
            self._cluster.set_settings(await rewrite_conf(self._cluster.plan))
        except Failed as error:
            await link.send(" ".join(["ERR", *str(error).split()]))
        else:
            await link.send()

    async def _write(self, link: LauncherLink, changes: Sequence[str]) -> None:
        try:
            write_settings(self._cluster.plan, changes)
        except Failed as error:
            await link.send(str(error))
        else:
            await link.send()

    async def _keep(self, link: LauncherLink, changes: Sequence[str]) -> None:
        plan = self._cluster.plan
        keys = by_key(changes).keys()
        settings = (*(each for each in plan.settings if key_of(each) not in keys), *changes)
        try:
            if read_conf_record(plan.directory) is not None:
                # Members that log in as `default` need its present password at the next start.
                mark_temporary(plan, keys if has_own_login(plan.settings) else keys - {"requirepass"})
            record_password(plan, settings)
        except (Failed, OSError) as error:
            self._cluster.reporter.note(f"warning: the next start will take CONFIG SET for a --set: {error}")

        self._cluster.set_settings(settings)
        await link.send()

    async def _shut_down(self, link: LauncherLink, router: str, options: Sequence[str]) -> None:
        cluster = self._cluster
        if "nosave" not in options and (error := await self._try_to_save(options)):
            await link.send(error)
            return

        await cluster.wait_for(lambda stage: not stage.is_ending)  # a stop that has begun may be called off
        cluster.reporter.note(f"a client has sent {' '.join(['shutdown', *options]).upper()}")
        self.shutdown = Shutdown(link, router, options)
        cluster.handle(LifeEvent.STOP)
        await self.shutdown.refused.wait()
        self.shutdown = None

    async def _try_to_save(self, options: Sequence[str]) -> str:
        """The client's error if the cluster must go on; else ''."""
        plan = self._cluster.plan
        for port in plan.node_ports:
            if error := await busy_error(plan.address_of(port)):
                return error
        if "force" in options:
            return ""
        if locked := await self._locked_nodes():
            return (
                f"ERR Errors trying to SHUTDOWN. {locked[0]} refuses the members' login, so it cannot be told"
                " to save: correct masterauth with CONFIG SET"
            )

        if name := await find_unable_primary(plan, options):
            self._cluster.reporter.note(f"SHUTDOWN is refused: {describe_refusal(plan.directory, name)}")
            return NOT_SAVED

        last_save = await LastSave.ask(plan, options)
        if troubles := await last_save.save_primaries(only_replicated=False):
            self._cluster.reporter.note(f"SHUTDOWN is refused: {'; '.join(troubles)}")
            return NOT_SAVED
        return ""
