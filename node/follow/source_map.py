"""Decides which server of the source supplies each slot, from the servers' own reports. No I/O.

Only a server's report about itself assigns slots. Its view of the others supplies addresses to ask.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from client.topology import Address, split_address, split_node_line
from node.config.parameter_kinds import DatabaseNumbers
from node.databases import DATABASES_MAX
from node.engine.data.database_layout import DatabaseLayout
from node.follow.slot_set import ALL_SLOTS, SlotSet, from_words, union
from node.replication.history import is_replication_id

FRESH_MS: Final = 3_000
NO_HIDDEN_DATABASES: Final = 1 << 30
PEERS_MAX: Final = 4_096
A_PROXY: Final = "it offers no replication, so it is probably a proxy or a Sentinel: name a data server"


@dataclass(slots=True)
class Report:
    """One server's replies to INFO and CLUSTER NODES.

    Attributes:
        histories: its replication id, then the previous one.
        slots: those that it serves as primary and that are not moving key by key.
        peers: other servers, with the slots that it believes them to serve.
        feeds: it has FOLLOW SYNC. serving: False for a Grapevine primary without a lease.
        backlog_from: the first offset that it can resume from.
        hidden_from: its first database that holds migrating slots.
        spread_databases: its cluster's setting; '' if it has none.
        layout: of a Grapevine cluster; None for a server without whole databases.
        lineage: the ids of its Grapevine cluster and of those that this one follows.
        asked_ms, asked_unix_ms: when the request was sent.
    """

    histories: tuple[str, ...] = ("",)
    offset: int = 0
    backlog_from: int = 0
    slots: SlotSet = 0
    epoch: int = 0
    peers: dict[Address, SlotSet] = field(default_factory=dict)
    cluster: bool = False
    primary: bool = True
    feeds: bool = False
    serving: bool = True
    hidden_from: int = NO_HIDDEN_DATABASES
    spread_databases: str = ""
    layout: DatabaseLayout | None = None
    lineage: tuple[str, ...] = ()
    asked_ms: int = 0
    asked_unix_ms: int = 0


def read_report(info: Mapping[str, str], nodes: str, asked: Address, *, by_hostname: bool = False) -> Report:
    """Builds a report.

    Args:
        info: the sections `replication` and `cluster`. nodes: CLUSTER NODES; empty without cluster mode.
        by_hostname: prefer announced host names, which certificates are checked against.

    Raises:
        ValueError: the replies make no sense, or come from a proxy.
    """
    report = Report(
        histories=(info.get("master_replid", ""), info.get("master_replid2", "")),
        offset=int(info.get("master_repl_offset", "0")),
        backlog_from=int(info.get("repl_backlog_first_byte_offset", "1")) - 1,
        cluster=bool(nodes),
        feeds="grapevine_follow_serving" in info,
        lineage=tuple(info.get("grapevine_follow_lineage", "").split()),
    )
    if nodes:
        _read_nodes(report, nodes, asked, by_hostname)
        if "grapevine_member_id" in info:
            report.hidden_from = int(info.get("grapevine_follow_databases", "1"))
            report.spread_databases = str(
                DatabaseNumbers().parse(info.get("grapevine_databases_setting", ""), "")
            )
            report.layout = _read_layout(info)
    else:
        report.slots = ALL_SLOTS
        _read_replication(report, info)
    # The epoch in CLUSTER NODES has the version of the slot map added. This one counts only elections.
    report.epoch = int(info.get("grapevine_shard_epoch", report.epoch))
    if info.get("role") != "master" or info.get("grapevine_election_state", "leading") != "leading":
        report.slots, report.primary = 0, False
    if not is_replication_id(report.histories[0]) and (report.slots or not report.peers):
        raise ValueError(A_PROXY)
    if not (0 <= report.offset < 1 << 62 and 0 < report.hidden_from <= NO_HIDDEN_DATABASES):
        raise ValueError("its INFO has a number that is out of range")
    report.serving = not report.slots or info.get("grapevine_follow_serving") != "0"
    return report


def _read_layout(info: Mapping[str, str]) -> DatabaseLayout:
    if (spread := info.get("grapevine_databases_spread")) is None:
        raise ValueError("its INFO does not say which databases it spreads: upgrade it first")
    layout = DatabaseLayout.parse(int(info.get("grapevine_databases", "16")), spread)
    return replace(layout, count=min(layout.count, DATABASES_MAX))


def _read_replication(report: Report, info: Mapping[str, str]) -> None:
    if "master_host" in info:
        _add_peer(report, info["master_host"], info.get("master_port", "0"), ALL_SLOTS)
    for name, value in info.items():
        if name.startswith("slave") and (found := re.match(r"ip=([^,]+),port=(\d+)", value)):
            _add_peer(report, found[1], found[2], 0)


def _read_nodes(report: Report, nodes: str, asked: Address, by_hostname: bool) -> None:
    for node in map(split_node_line, nodes.splitlines()):
        slots = from_words(node.slots)
        if "myself" in node.flags:
            report.slots, report.epoch = slots & ~from_words(node.moving), int(node.epoch)
            continue
        host, port = split_address(node.address)
        if by_hostname and node.hostname:
            host = node.hostname
        _add_peer(report, host or asked.host, port, slots)


def _add_peer(report: Report, host: str, port: str, slots: SlotSet) -> None:
    if 0 < int(port) < 65536 and len(report.peers) < PEERS_MAX:
        report.peers[Address(host, int(port))] = slots


def check_lineage(report: Report, our_id: str, source_id: str) -> None:
    """Raises ValueError if the server is ours, follows us, or is not of cluster `source_id` (if given)."""
    if report.lineage[:1] == (our_id,):
        raise ValueError("it is a member of this cluster, which cannot follow itself")
    if our_id in report.lineage:
        raise ValueError("it follows this cluster: send it FOLLOW STOP first")
    if source_id and report.slots and report.lineage[:1] != (source_id,):
        raise ValueError("it belongs to another cluster than before: FOLLOW START with REPLACE accepts that")


class SourceMap:
    """The last report of each known server.

    Attributes:
        owners: the result of `assign`. errors: why the last request to a server failed.
    """

    def __init__(self, seeds: Iterable[Address]) -> None:
        self.reports: dict[Address, Report] = {}
        self.errors: dict[Address, str] = {}
        self.owners: dict[Address, SlotSet] = {}
        self._seeds = list(seeds)
        self._known = dict.fromkeys(self._seeds)
        self._turn = 0

    def note(self, address: Address, report: Report) -> None:
        self.reports[address] = report
        self.errors.pop(address, None)

    def is_fresh(self, address: Address, now_ms: int) -> bool:
        report = self.reports.get(address)
        return report is not None and address not in self.errors and now_ms - report.asked_ms < FRESH_MS

    def assign(self, wanted: SlotSet, histories: Collection[str], now_ms: int) -> None:
        """Chooses the owners. A silent owner keeps its slots until another server claims them.

        Args:
            histories: of our data. They decide between single servers, which have no epochs.
        """

        def rank(address: Address) -> tuple[int, ...]:
            report = self.reports[address]
            related = any(each in histories for each in report.histories)
            return self.is_fresh(address, now_ms), report.epoch, related, address in self.owners

        owners = {}
        for address in sorted(self.reports, key=rank, reverse=True):
            claimed = self.reports[address].slots & wanted
            if not self.is_fresh(address, now_ms):
                claimed &= self.owners.get(address, 0)
            if claimed:
                owners[address] = claimed
                wanted &= ~claimed
        self.owners = owners

    def supplied(self, now_ms: int) -> SlotSet:
        """The slots whose owner replies."""
        return union(slots for address, slots in self.owners.items() if self.is_fresh(address, now_ms))

    def to_watch(self, wanted: SlotSet, now_ms: int) -> list[Address]:
        """The owners, and the servers that others take for owners."""
        watched = dict.fromkeys(self.owners)
        for address, report in self.reports.items():
            if self.is_fresh(address, now_ms):
                watched.update((peer, None) for peer, slots in report.peers.items() if slots & wanted)
        return list(watched)

    def next_to_ask(self, wanted: SlotSet, now_ms: int) -> Address:
        """All known servers in turn: an owner may not know that it was replaced."""
        informed = list(self.reports)
        if self.owners and not wanted & ~self.supplied(now_ms):  # the owners know who still belongs to them
            informed, self._known = list(self.owners), dict.fromkeys([*self._seeds, *self.owners])
        for address in informed:
            if len(self._known) < PEERS_MAX:
                self._known.update(dict.fromkeys([address, *self.reports[address].peers]))
        kept = self.owners.keys() | {each for each in self._known if self.is_fresh(each, now_ms)}
        self.reports = {address: each for address, each in self.reports.items() if address in kept}
        self.errors = {address: each for address, each in self.errors.items() if address in self._known}
        self._turn += 1
        return list(self._known)[(self._turn - 1) % len(self._known)]
