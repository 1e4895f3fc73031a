"""One run of a scenario for the command line: finds the cluster, shows the plan, asks, and reports."""

import argparse
import json
import sys
import tempfile
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import trio
from rich.console import Console

from chaos.faults.processes import Refused
from chaos.peers import PeerMissing, PeerOptions, redis_cluster
from chaos.places.kubernetes import Pods
from chaos.places.local import ThisMachine
from chaos.places.machines import machines_of
from chaos.places.place import Place
from chaos.places.relay import Relay, RelayLost, relaying
from chaos.report import as_json, print_stutter, print_table, stutter_json
from chaos.scenarios import hurt_primary, stutter
from chaos.scenarios.verdict import judge
from chaos.scenarios.watch import CannotBegin, NotWhole, NoWrites, delete_keys
from chaos.signals import cancel_in_turn
from chaos.workloads.history import HistoryFull
from chaos.workloads.writers import KEY_TTL_S
from client.connection import NoAnswer
from client.login import Login, log_in_as
from client.tls import take_detour
from client.topology import Address, BadView, is_loopback
from deploy.access_options import enter, enter_directory
from deploy.apply.access import member_of

type Plan = hurt_primary.Plan | stutter.Plan
type Prepared = hurt_primary.Prepared | stutter.Prepared
type Result = hurt_primary.Result | stutter.Result

EXPECTED: Final = (
    *(NoAnswer, BadView, Refused, CannotBegin, PeerMissing, NotWhole),
    *(NoWrites, HistoryFull, RelayLost, KeyboardInterrupt),
)


def drill(plan: Plan, peer: PeerOptions | None, options: argparse.Namespace) -> int:
    """Returns the exit status."""
    run, errors = _Drill(peer, options), list[BaseException]()
    try:
        trio.run(run.until_interrupted, plan)
    except* EXPECTED as group:
        errors = list(_leaves(group))

    text = "; ".join(dict.fromkeys(filter(None, map(str, errors))))
    if run.begun is not None:  # also after a second signal, or without the connection to the pods
        result = run.begun.result()
        if text and not run.is_checked:
            result = replace(result, ended_early=text)
        run.report(result)
        return judge(result).status
    if run.is_described:
        return 0
    return refuse(text, 2) if text else refuse("interrupted", 3)


def refuse(text: str, status: int = 2) -> int:
    sys.stderr.write(f"grapevine chaos: {text}\n")
    return status


class _Drill:
    """
    Attributes:
        is_described: a dry run has come to its end.
        begun: from the time that the cluster may have got writes.
        is_checked: the run has its result, which no later error changes.
    """

    def __init__(self, peer: PeerOptions | None, options: argparse.Namespace) -> None:
        self._peer, self._options = peer, options
        self._scopes: list[trio.CancelScope] = []
        self.is_described = self.is_checked = False
        self.begun: hurt_primary.Run | stutter.Run | None = None

    async def until_interrupted(self, plan: Plan) -> None:
        """The first signal ends the faults, and the second also the last check."""
        async with trio.open_nursery() as nursery:
            await nursery.start(cancel_in_turn, self._scopes)
            with trio.CancelScope() as everything:
                self._scopes.append(everything)
                await self._run(plan)
            nursery.cancel_scope.cancel()

    def _say(self, text: str) -> None:
        with suppress(OSError):  # the terminal is closed, but the report may go to a file
            print(text, file=sys.stderr if self._options.json else sys.stdout, flush=True)

    async def _run(self, plan: Plan) -> None:
        self._say(f"seed {plan.seed} (repeat this run with --seed {plan.seed})")
        async with _cluster(self._options, self._peer, self._say) as (entry, place):
            prepared: Prepared
            if isinstance(plan, stutter.Plan):
                prepared = await stutter.prepare(replace(plan, entry=entry), self._say)
            else:
                prepared = await hurt_primary.prepare(replace(plan, entry=entry, place=place), self._say)

            await self._describe(prepared, place)
            if self._options.dry_run:
                self.is_described = True
                return

            # The entry proves nothing: a router on this machine may stand for nodes anywhere.
            are_local = all(is_loopback(each.host) for each in prepared.subject.way.members)
            if await self._ask(is_here=isinstance(place, ThisMachine) and are_local):
                await prepared.subject.heal(plan.timeouts, self._say)  # the answer may have taken long
                if isinstance(prepared, hurt_primary.Prepared):
                    hurt_primary.check_victims(prepared)

            stop = trio.CancelScope()
            self._scopes.append(stop)
            if isinstance(prepared, stutter.Prepared):
                self.begun = stutter.Run(prepared, self._say)
            else:
                self.begun = hurt_primary.Run(prepared, self._say)

            try:
                await self.begun.perform(stop)
                self.is_checked = True
            finally:  # a full history ends the run with an error, and has the most keys
                del self._scopes[1:]  # so the next signal ends the deletion, and the report follows
                self._say("deleting the run's keys")
                if reason := await delete_keys(prepared.subject.way, self.begun.history, plan.timeouts):
                    self._say(f"some keys chaos:* stay until they expire, in {KEY_TTL_S // 3600} h: {reason}")

    async def _describe(self, prepared: Prepared, place: Place) -> None:
        options, subject = self._options, prepared.subject
        names = {address: await place.name_of(address) for address in subject.way.members}
        if isinstance(prepared, stutter.Prepared):
            length = f"{prepared.plan.seconds:g} s"
            victims = [f"each of {', '.join(names.values())}"]
        else:
            length = f"--rounds {prepared.plan.rounds}"
            victims = list(_victim_lines(prepared.victims, names))

        self._say(
            f"{'would run' if options.dry_run else 'plan:'} {options.scenario} ({length}) {place.title}"
        )
        for line in victims:
            self._say(f"  {line}")
        if subject.way.endpoint is not None:
            self._say(f"writes go through {subject.way.endpoint}, which leads to the primary")
        if subject.evicted_before:
            self._say("this cluster evicts keys, so the writes may push out some of yours")

        if options.dry_run and options.json:
            nodes = [str(each) for each in names]
            _print_json(
                {"scenario": options.scenario, "seed": prepared.plan.seed, "nodes": nodes, "victims": victims}
            )

    async def _ask(self, *, is_here: bool) -> bool:
        """Returns whether a person has answered. Raises CannotBegin unless the run may go on."""
        if self._options.yes or self._peer is not None:
            return False
        if not (sys.stdin is not None and sys.stdin.isatty()):  # a script's input may never end
            if is_here:
                return False
            raise CannotBegin("nothing was changed. To go on, add --yes")

        print("Go on? Type yes: ", end="", file=sys.stderr, flush=True)
        await trio.lowlevel.wait_readable(sys.stdin)
        if sys.stdin.readline().strip().lower() != "yes":
            raise CannotBegin("nothing was changed")
        return True

    def report(self, result: Result) -> None:
        if self._options.json:
            _print_json(stutter_json(result) if isinstance(result, stutter.Result) else as_json(result))
        elif isinstance(result, stutter.Result):
            print_stutter(result, Console(highlight=False))
        else:
            print_table(result, Console(highlight=False))


def _victim_lines(victims: Sequence[hurt_primary.Victim], names: dict[Address, str]) -> Iterator[str]:
    """A line for each shard. After its first round, the cluster decides which member is its primary."""
    rounds: dict[hurt_primary.Victim, list[int]] = {}
    for number, victim in enumerate(victims, 1):
        rounds.setdefault(victim, []).append(number)

    for victim, (first, *later) in rounds.items():
        members = [names[line.address] for line in victim.members]
        line = f"round {first}: {members[0]}, the primary of shard {victim.group.index + 1}"
        if later:
            numbers = f"round{'s' * (len(later) > 1)} {', '.join(map(str, later))}"
            line += f"; {numbers}: its primary by then, {' or '.join(members)}"
        yield line


@asynccontextmanager
async def _cluster(
    options: argparse.Namespace, peer: PeerOptions | None, say: Callable[[str], None]
) -> AsyncGenerator[tuple[Address, Place]]:
    """Sets the login and TLS. Yields the address to begin with, and the place of the members."""
    has_address = bool(options.url or options.host or options.port)
    has_login = bool(
        options.user or options.password or options.password_file or (options.url and options.url.password)
    )

    async with AsyncExitStack() as stack:
        if peer is not None:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="grapevine-peer-"))
            say("starting a cluster of redis-server processes")
            addresses = await stack.enter_async_context(redis_cluster(Path(directory), peer))
            yield addresses[0], ThisMachine()

        elif options.file:
            signals = options.scenario != hurt_primary.Fault.HAND_OVER
            machines = stack.enter_context(machines_of(options.file, locks=signals))
            access = machines.access
            if not has_login:
                log_in_as(access.login)
            options.cacert = options.cacert or access.ca_file
            if not options.cert:
                options.cert, options.key = access.cert_file, access.key_file
            options.port = options.port or access.routers[0].port
            given = await _enter(options)
            yield given if has_address else await member_of(access.side()), machines

        elif options.kubernetes:
            pods = await Pods.find(options.kubernetes, context=options.context, namespace=options.namespace)
            relay = await stack.enter_async_context(relaying(pods.relay_command()))
            if not has_login:
                log_in_as(Login(password=relay.keys.get("password", "").rstrip("\r\n")))
            if not options.cacert and "ca.crt" in relay.keys:
                ca_file = trio.Path(stack.enter_context(tempfile.TemporaryDirectory()), "ca.crt")
                await ca_file.write_text(relay.keys["ca.crt"])
                options.cacert = str(ca_file)
            given = await _enter(options)
            stack.enter_context(_through(relay, except_to=given if has_address else None))
            yield given if has_address else pods.entry, pods

        else:
            yield await _enter(options), ThisMachine()


async def _enter(options: argparse.Namespace) -> Address:
    try:
        if options.dir:  # it blocks, and asks the members in an event loop of its own
            return await trio.to_thread.run_sync(enter_directory, options.dir, options)
        return enter(options)
    except ValueError as error:
        raise CannotBegin(str(error)) from None


@contextmanager
def _through(relay: Relay, *, except_to: Address | None) -> Iterator[None]:
    """The user's own address, as of a load balancer, is reached as an application would."""

    async def connect(host: str, port: int) -> trio.SocketStream:
        if Address(host, port) == except_to:
            return await trio.open_tcp_stream(host, port)
        return await relay.connect(host, port)

    take_detour(connect)
    try:
        yield
    finally:
        take_detour(trio.open_tcp_stream)


def _print_json(values: dict[str, Any]) -> None:
    sys.stdout.write(json.dumps(values, indent=2) + "\n")


def _leaves(group: BaseExceptionGroup[BaseException]) -> Iterator[BaseException]:
    for error in group.exceptions:
        yield from _leaves(error) if isinstance(error, BaseExceptionGroup) else [error]
