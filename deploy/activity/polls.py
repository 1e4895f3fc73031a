"""Asks all members for their counters and connections, and the nodes for a sample of their keys."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import trio

from client.errors import Failed
from client.inspection.node_view import POLLING, NodeView, Views, observe_all
from client.login import present_login
from client.resp import ErrorReply
from client.topology import Address, parse_fields
from client.user_figures import UserFigures
from deploy.activity.connections import Listed, Relays, parse_connections
from deploy.activity.monitor import parse_lines, read_monitor

# In this order, a connection that closes meanwhile is in at least one list.
QUESTIONS: Final = (
    ("INFO", "COMMANDSTATS", "STATS", "LOCAL"),
    ("CLIENT", "LIST"),
    ("CLIENT", "LIST", "CLOSED"),
)
# With those of `observe`, by their names in INFO commandstats.
CALLS_PER_POLL: Final = {"hello": 1, "info": 2, "cluster|info": 1, "cluster|nodes": 1, "client|list": 2}
# MONITOR slows a node down. Several short looks see more different clients than a long one.
LOOKS: Final = 4
LOOK_BYTES_MAX: Final = 32 * 1024
SAMPLED_NODES_MAX: Final = 16
MEMCACHED: Final = "memcached"  # stands for all requests in that protocol


@dataclass(frozen=True, slots=True)
class MemberCounts:
    """One member's counters since its start.

    Attributes:
        calls, usec: by command.
        connections: the open and the last closed ones, by id.
        refusal: why it does not list them; '' if it does.
        asker: the user that has asked.
    """

    role: str
    run_id: str
    at_s: float
    users: Mapping[str, UserFigures]
    calls: Mapping[str, int] = field(default_factory=dict)
    usec: Mapping[str, int] = field(default_factory=dict)
    connections: Mapping[int, Listed] = field(default_factory=dict)
    refusal: str = ""
    asker: str = "default"


@dataclass(frozen=True, slots=True)
class Poll:
    """What all members have said at one time.

    Attributes:
        silent: why each of the others has not answered.
        members: whom to ask next time, since members come and go.
        busiest: the nodes, the one with the most commands first.
    """

    counts: Mapping[Address, MemberCounts]
    silent: Mapping[Address, str] = field(default_factory=dict)
    members: Sequence[Address] = ()
    busiest: Sequence[Address] = ()


@dataclass(slots=True)
class KeySample:
    """Some of a node's commands.

    Attributes:
        calls: by command.
        uses: by command, database and key.
        failure: why there is no sample; '' if there is.
    """

    calls: Counter[str] = field(default_factory=Counter)
    uses: Counter[tuple[str, int, bytes]] = field(default_factory=Counter)
    failure: str = ""

    def add(self, lines: Iterable[bytes]) -> None:
        """Takes lines of MONITOR. A script or a forwarded request counts by the commands that it runs."""
        for each in parse_lines(lines):
            if each.spec.proxy not in ("script", MEMCACHED):
                self.calls[each.spec.name] += 1
                self.uses.update((each.spec.name, each.database, key) for key in each.key_names())


async def poll(members: Iterable[Address]) -> Poll:
    """Asks these members at once. It parses in a thread, because a router may serve the console."""
    return await trio.to_thread.run_sync(_read_poll, await observe_all(members, extra=QUESTIONS))


def _read_poll(found: Views) -> Poll:
    # One process may answer at two addresses.
    views = {each.info.get("run_id"): each for each in found.values() if isinstance(each, NodeView)}.values()
    lists = {
        view.address: [each for reply in view.extra[1:] for each in parse_connections(reply)]
        for view in views
    }
    relays = Relays()
    for view in views:
        hosts = view.announced_host, view.address.host
        for each in lists[view.address]:
            if each.relay_port:
                relays.add(hosts, each)

    named = [at for view in views for at in (*(line.address for line in view.lines), *view.routers)]
    nodes = sorted(views, key=lambda view: -view.number("instantaneous_ops_per_sec"))
    return Poll(
        counts={view.address: _counts(view, lists[view.address], relays) for view in views},
        silent={at: why for at, why in found.items() if isinstance(why, str)},
        members=list(dict.fromkeys([*named, *lists] if named else found)),
        busiest=[view.address for view in nodes if view.role != "router"],
    )


def _counts(view: NodeView, connections: Iterable[Listed], relays: Relays) -> MemberCounts:
    statistics, listing, _ = view.extra
    fields = parse_fields(statistics if isinstance(statistics, bytes) else b"")
    commands = _command_statistics(fields)
    calls = {name: int(each["calls"]) + int(each["rejected_calls"]) for name, each in commands.items()}
    if view.role != "router":
        connections = map(relays.traced, connections)
        # Memcached's verbs have no statistics of their own.
        named = sum(int(each["calls"]) for each in commands.values())
        calls[MEMCACHED] = max(0, int(fields.get("total_commands_processed", 0)) - named)
    else:
        calls["get"] = calls.get("get", 0) + view.number("grapevine_hot_key_answers")  # no node sees these
    return MemberCounts(
        role=view.role,
        run_id=view.info.get("run_id", ""),
        at_s=view.number("server_time_usec") / 1e6,
        users=view.users,
        calls=calls,
        asker=present_login().user or "default",
        usec={name: int(each["usec"]) for name, each in commands.items()},
        connections={each.id: each for each in connections if not each.relay_port},
        refusal=listing.text if isinstance(listing, ErrorReply) else "",
    )


def _command_statistics(fields: Mapping[str, str]) -> dict[str, dict[str, str]]:
    return {
        name.removeprefix("cmdstat_"): dict(pair.partition("=")[::2] for pair in line.split(","))
        for name, line in fields.items()
        if name.startswith("cmdstat_")
    }


async def sample_keys(nodes: Sequence[Address], duration_s: float) -> dict[Address, KeySample]:
    """Samples the first SAMPLED_NODES_MAX nodes. It takes `duration_s`, even without any."""
    samples = {address: KeySample() for address in nodes[:SAMPLED_NODES_MAX]}
    began_s, step_s = trio.current_time(), duration_s / LOOKS

    async def watch(address: Address) -> None:
        for look in range(LOOKS):
            await trio.sleep_until(began_s + look * step_s)
            if (left_s := began_s + duration_s - trio.current_time()) <= 0:  # a quiet node needs one look
                return
            try:
                lines, rest = await read_monitor(address, left_s, LOOK_BYTES_MAX, [POLLING])
            except Failed as error:
                samples[address].failure = str(error)
                return
            is_large = len(rest) > LOOK_BYTES_MAX // 8  # a short rest may end within its key
            samples[address].add([*lines, rest] if is_large else lines)

    async with trio.open_nursery() as nursery:
        for address in samples:
            nursery.start_soon(watch, address)
        await trio.sleep(duration_s)
    return samples
