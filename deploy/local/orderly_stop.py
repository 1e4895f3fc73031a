"""Stops a local cluster, so that its data is on disk as early as possible.

    1. The routers end their clients.
    2. The primaries save. Whoever loses patience and kills the rest now loses nothing.
    3. The replicas end, so that none is left to start an election. They receive writes until then.
    4. The primaries end. They save again if clients at their own ports have written.

A primary that cannot save calls the stop off (refused_stop.py): before step 1 if that can be foreseen, so
that the clients keep their connections, and otherwise when it shows.

`end_process` is the only place that kills a process which may hold data.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.resp import ErrorReply
from deploy.local.child import EXIT_S, Child
from deploy.local.last_save import LastSave
from deploy.local.life import Stage
from deploy.local.refused_stop import NOT_SAVED, find_unable_primary
from deploy.local.stopping import SaveProgress, Unsaved, stop_again
from deploy.local.supervision import TERMINATE_MS
from node.lifecycle.stop_mark import mark_stopping

if TYPE_CHECKING:
    from deploy.local.adoption import Running
    from deploy.local.companion import Companion
    from deploy.local.launched import Launched
    from deploy.local.owner_requests import Shutdown
    from deploy.spec.plan import ProcessPlan

SAVE_RETRY_S: Final = 2  # between two attempts to stop a primary that cannot save


class OrderlyStop:
    """One stop of all processes.

    Args:
        shutdown: the client's request, if one has caused the stop.
        may_refuse: whether the caller would serve on. Otherwise it waits for a primary that cannot save.
        discards: the nodes have nothing but a copy of a backup, so they need not save.
    Attributes:
        troubles: the failures of the companions.
        refused_by: the name of the primary that has called the stop off; '' if none has.
        released: the children that it has taken out of their supervision.
    """

    def __init__(
        self,
        cluster: Launched,
        companions: Sequence[Companion] = (),
        shutdown: Shutdown | None = None,
        *,
        may_refuse: Callable[[], bool] = lambda: False,
        discards: bool = False,
    ) -> None:
        self.last_save = LastSave(cluster.plan)
        self.troubles: list[str] = []
        self.refused_by = ""
        self.released: list[Child] = []
        self._cluster = cluster
        self._companions = companions
        self._shutdown = shutdown
        self._options = None if shutdown is None else shutdown.options
        self._discards = discards
        self._may_refuse = may_refuse
        self._steps = trio.CancelScope()

    async def run(self) -> None:
        cluster = self._cluster
        with mark_stopping(cluster.plan.directory), self._steps:
            await cluster.run_until(_is_killing, self._check_primaries)
            await trio.lowlevel.checkpoint_if_cancelled()
            await self._end_clients()

            self.last_save = await LastSave.ask(
                cluster.plan, ("nosave",) if self._discards else self._options
            )
            await cluster.run_until(_is_killing, self._save)

            nodes = cluster.children_of("node")
            primaries = self.last_save.primaries or {each.plan.port for each in nodes if each.plan.primary}
            await self._end("replicas", [each for each in nodes if each.plan.port not in primaries])
            await self._end("primaries", [each for each in nodes if each.plan.port in primaries])
            await cluster.run_until(_is_killing, self._tell_companions)

            if self._shutdown is not None:
                self._shutdown.finish()
                await end_children(cluster, cluster.children_of("router"))

        if self.refused_by and self._shutdown is not None:
            await cluster.run_until(_is_killing, self._shutdown.refuse)
            if self._shutdown.has_ended_clients:
                await self._end("router", cluster.children_of("router"))

    async def _check_primaries(self) -> None:
        if self._may_refuse() and (name := await find_unable_primary(self._cluster.plan, self._options)):
            self._refuse(name)

    def _refuse(self, name: str) -> None:
        if self._may_refuse():
            self.refused_by = name
            self._steps.cancel(f"{name} cannot save")

    async def _end_clients(self) -> None:
        """The router that got SHUTDOWN stays, because the close of that connection says that all is saved."""
        routers = self._cluster.children_of("router")
        for child in routers:
            child.ports.stop()

        async with trio.open_nursery() as nursery:
            if self._shutdown is not None:
                routers = [each for each in routers if each.plan.name != self._shutdown.router]
                nursery.start_soon(self._cluster.run_until, _is_killing, self._shutdown.end_clients)
            await self._end("router", routers)

    async def _save(self) -> None:
        if troubles := await self.last_save.save_primaries(only_replicated=True):
            self._cluster.reporter.note(f"{'; '.join(troubles)}; it tries again")
            await self._check_primaries()  # one by one, for which the disk may have room

    async def _tell_companions(self) -> None:
        for companion in self._companions:
            try:
                await companion.after_nodes_end(self._cluster, self.last_save)
            except Failed as error:
                self.troubles.append(str(error))

    async def _end(self, name: str, children: Sequence[Child]) -> None:
        await trio.lowlevel.checkpoint_if_cancelled()
        self.released += children
        if children:
            self._cluster.reporter.progress(f"stopping: {name}")
        await end_children(self._cluster, children, self.last_save, self._refuse)


async def end_children(
    cluster: Launched,
    children: Iterable[Child],
    last_save: LastSave | None = None,
    on_refusal: Callable[[str], None] = lambda _name: None,
) -> None:
    """Stops these processes together.

    Args:
        last_save: without it, their data is no longer needed.
        on_refusal: gets the name of a node that cannot save. Unless it cancels this call, the node tries on.
    """
    async with trio.open_nursery() as nursery:
        for child in children:
            nursery.start_soon(end_process, cluster, child, last_save, on_refusal)


async def end_process(
    cluster: Launched, child: Child, last_save: LastSave | None, on_refusal: Callable[[str], None]
) -> None:
    """Stops a process. It is killed after a second Ctrl-C, or if it hangs and has nothing to save."""
    process = await child.release()
    if process is None:
        return

    async with trio.open_nursery() as nursery:

        async def insist() -> None:
            await cluster.run_until(
                _is_killing, partial(_ask_to_end, cluster, child.plan, process, last_save, on_refusal)
            )
            if _is_killing(cluster.stage) and last_save is not None:
                last_save.give_up(child.plan)
            cluster.reporter.note(f"{child.plan.name} did not exit in time and was killed")
            process.kill()

        nursery.start_soon(insist)
        await process.wait()
        nursery.cancel_scope.cancel("it has ended")


async def _ask_to_end(
    cluster: Launched,
    plan: ProcessPlan,
    process: Running,
    last_save: LastSave | None,
    on_refusal: Callable[[str], None],
) -> None:
    """Returns when the process has had its time, and a kill would lose nothing."""
    address = cluster.plan.address_of(plan.port)
    options = last_save.shutdown if last_save is not None else None
    # SIGTERM lacks the options, so after a failed SHUTDOWN SAVE it could end the node without a save.
    if last_save is None or not await _refuses_shutdown(plan, last_save):
        process.terminate()
    with trio.move_on_after(TERMINATE_MS / 1000):
        await trio.sleep(SAVE_RETRY_S)
        while last_save is None or await last_save.unsaved(plan) is not Unsaved.REFUSED:  # noqa: ASYNC110
            await trio.sleep(SAVE_RETRY_S)

    progress = SaveProgress()
    while last_save is not None and await progress.has_advanced(address):  # noqa: ASYNC110 - another process
        await trio.sleep(SAVE_RETRY_S)

    reported = {Unsaved.SAVING, Unsaved.SERVING}
    has_repeated = False  # until then, a refusal may be that of an earlier stop
    while last_save is not None and (unsaved := await last_save.unsaved(plan)) is not None:
        if unsaved is Unsaved.REFUSED and not has_repeated:
            await stop_again(address, options)
            has_repeated = True
            continue

        if unsaved is Unsaved.REFUSED:
            on_refusal(plan.name)
        if unsaved in (Unsaved.REFUSED, Unsaved.SERVING):
            await stop_again(address, options)
        await trio.sleep(SAVE_RETRY_S)
        if unsaved not in reported:
            cluster.reporter.note(last_save.describe_wait(plan, unsaved))
            reported.add(unsaved)
    await trio.sleep(EXIT_S)  # it may have just saved


async def _refuses_shutdown(plan: ProcessPlan, last_save: LastSave) -> bool:
    """Passes a client's SHUTDOWN on, if there is one. True if the node has failed to save the only copy."""
    if last_save.shutdown is None:
        return False

    try:
        reply = await call(last_save.plan.address_of(plan.port), "SHUTDOWN", *last_save.shutdown)
    except NoAnswer:  # it exits without a reply
        return False
    has_failed = isinstance(reply, ErrorReply) and reply.text == NOT_SAVED
    return has_failed and await last_save.unsaved(plan) is Unsaved.REFUSED


def _is_killing(stage: Stage) -> bool:
    return stage is Stage.KILLING
