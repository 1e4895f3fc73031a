"""The launcher's door: it serves the orders of commands (orders.py), and what a drop-in's clients ask of the
whole server. The router checks the clients' permissions.

    command -- describe ---------------> launcher
            <- LauncherFacts, as JSON --

    command -- reshape WANTED ---------> launcher    scale and restart; cluster.json shows when it is done
            -- enable-cluster --------->
            <- an error, or nothing ----

    command -- stop force|gently ------> launcher    `force` holds while the link is open
            <- nothing -----------------
            <- an error ----------------             only if the stop is called off

    member --- any other order --------> launcher    for a companion (deploy/launch/file_orders.py)
           <-- an error, or nothing ----             or an empty word, and then what the companion tells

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

import msgspec
import trio

from client.errors import Failed
from client.login import Login, acting_as, log_in_as, present_login
from deploy.local.child import Spawner
from deploy.local.companion import Companion
from deploy.local.last_save import LastSave
from deploy.local.launched import Launched
from deploy.local.life import LifeEvent, Stage
from deploy.local.orders import UNKNOWN_ORDER, Forking, LauncherFacts, WantedNodes
from deploy.local.refused_stop import NOT_SAVED, describe_refusal, find_unable_primary
from deploy.local.resizing import Resizing
from deploy.local.stopping import busy_error, refuses_login
from node.acl.users import DEFAULT
from node.lifecycle.launcher_link import LauncherLink, launcher_address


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
        forcing: the links of `grapevine down --force`. While there is one, no stop is called off.
    """

    def __init__(self, cluster: Launched, spawner: Spawner, companions: Sequence[Companion] = ()) -> None:
        self._companions = companions
        self.shutdown: Shutdown | None = None
        self.forcing: set[LauncherLink] = set()
        self._cluster = cluster
        self._spawner = spawner
        self._turn = trio.Lock()  # for the routers' requests

    async def run(self, resizing: Resizing, nursery: trio.Nursery) -> None:
        """Serves each request in a task of `nursery`, until it is cancelled."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK) as door:
            try:
                door.bind(launcher_address(self._cluster.plan.directory))
                door.listen()
                while True:
                    await trio.lowlevel.wait_readable(door)
                    with suppress(ConnectionError, PermissionError), door.accept()[0] as sock:
                        nursery.start_soon(self._serve, LauncherLink(sock), resizing)
            except OSError as error:
                self._cluster.reporter.note(f"scale, restart, SHUTDOWN and CONFIG REWRITE will fail: {error}")

    async def _serve(self, link: LauncherLink, resizing: Resizing) -> None:
        with closing(link), suppress(ConnectionError):  # the other process has ended
            try:
                await self._carry_out(await link.receive(), link, resizing)
            except Failed as error:
                await link.send(" ".join(str(error).split()))

    async def _carry_out(self, words: list[str], link: LauncherLink, resizing: Resizing) -> None:
        """Raises Failed, with the text for the sender."""
        cluster = self._cluster
        match words:
            case [user, password, "shutdown", router, *options]:
                async with self._turn:
                    await self._renew_login(Login(user, password))
                    await self._shut_down(link, router, options)
                return
            case [_, _, "describe"]:
                await link.send(msgspec.json.encode(self._facts()).decode())
                return
            case [_, _, "stop", manner]:
                await self._stop(link, is_forced=manner == "force")
            case [_, _, "reshape", wanted]:
                await cluster.wait_for(lambda stage: stage is Stage.SERVING)
                await link.send()
                await resizing.carry_out(WantedNodes.from_json(wanted))
                return
            case [_, _, "enable-cluster"]:
                cluster.change(plain=False)
            case [user, password, *order]:
                async with self._turn:
                    await self._renew_login(Login(user, password))
                    told = await self._ask_companions(order)
                await link.send(*(["", *told] if told else []))
                return
            case _:
                raise Failed(UNKNOWN_ORDER)
        await link.send()

    def _facts(self) -> LauncherFacts:
        forking = Forking.NONE
        if (server := self._spawner.fork_server) is not None:
            forking = Forking.OUTDATED if server.is_outdated() else Forking.CURRENT
        return LauncherFacts(self._spawner.restarts, forking)

    async def _stop(self, link: LauncherLink, *, is_forced: bool) -> None:
        """Raises Failed if it is called off, or ConnectionError when `down --force` has given up."""
        self._cluster.handle(LifeEvent.STOP)
        if not is_forced:
            await link.send()
            await self._cluster.wait_for(lambda stage: not stage.is_ending)
            raise Failed("the stop is called off")

        self.forcing.add(link)
        try:
            await link.send()
            await link.receive()
        finally:
            self.forcing.remove(link)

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

    async def _ask_companions(self, order: Sequence[str]) -> list[str]:
        for companion in self._companions:
            if (told := await companion.take_order(self._cluster, order)) is not None:
                return told
        raise Failed(UNKNOWN_ORDER)

    async def _shut_down(self, link: LauncherLink, router: str, options: Sequence[str]) -> None:
        cluster = self._cluster
        if "nosave" not in options and (error := await self._try_to_save(options)):
            raise Failed(error)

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
