"""`grapevine pod`: runs a node or router on a platform such as Kubernetes.

No launcher assigns roles, and addresses change with each start. So, beyond `grapevine node` and `grapevine
router`, the process

    discovers its peers   by resolving their pod names until it has met them (peer_search.py)
    announces its name    to cluster clients once DNS has it; a new node joins only then (own_name.py)
    chooses its role      slots, or a primary to replicate (node/slots/first_role.py)
    sets maxmemory        to a share of the container's memory limit (memory_limit.py)
    follows parameters    that its manifests change while it runs (live_parameters.py)
    saves snapshots       only if its volume has room for them (snapshot_room.py)
    protects its shard    if it is told to stop with the last copy (last_copy.py)
    holds back a step     that would evict data (fit.py)
    removes lost routers  from the Services, as a router (lost_routers.py)
    waits for its turn    as a router, while the nodes restart or no other one serves (router_turn.py)
    waits for nobody      when the whole cluster is being removed (removal.py)
    reports events        to Kubernetes (events.py)
"""

from __future__ import annotations

import argparse
import logging
import os
import socket
import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import trio

from client.inspection.cluster_checks import PENDING_FIELD
from client.login import MEMBER_PASSWORD_FILE, MEMBER_USER, Login, log_in_as
from client.topology import split_address
from deploy.advice.room import NodeSize
from deploy.kubernetes.events import Record, WrongKeyEvents, record_roles, recording_events
from deploy.kubernetes.fit import find_shortage
from deploy.kubernetes.last_copy import GRACE_S, GRACE_VARIABLE, LastCopy
from deploy.kubernetes.live_node import NodePart
from deploy.kubernetes.live_parameters import LiveParameters, PodPart, Wanted
from deploy.kubernetes.lost_routers import LostRouters
from deploy.kubernetes.memory_limit import MemoryLimit
from deploy.kubernetes.node_zone import zone_of_node
from deploy.kubernetes.own_name import announce_name, wait_to_join
from deploy.kubernetes.peer_search import PeerSearch
from deploy.kubernetes.pod_report import PodReport
from deploy.kubernetes.pod_shape import PodShape, usage_of
from deploy.kubernetes.removal import Removal
from deploy.kubernetes.router_turn import CALM_S, NAMED_CALM_S, STAGE_FIELD, RouterTurn
from deploy.kubernetes.service_account import NoAccount, ServiceAccount
from deploy.kubernetes.snapshot_room import SnapshotRoom
from deploy.kubernetes.stated_config import (
    CONFIG_KEY,
    OwnShare,
    StatedConfig,
    expanded,
    mounted_directory,
    restated,
)
from deploy.kubernetes.stateful_set import StatefulSet
from foundation.slots import SLOT_COUNT
from gossip.machine import UNKNOWN_MACHINE
from gossip.register import ChangeRefused, NoMajority
from gossip.service import BUS_PORT_OFFSET, Service
from gossip.shape import Shape, ShapeError
from gossip.state import StateError
from gossip.topology import Topology
from node.backups.offsite import password_of
from node.cluster.announcement import PREFERRED, announced
from node.cluster.gossip_keys import PARAMETER
from node.config.argument_parser import Parser
from node.config.config import Config, ConfigError, StartError
from node.config.config_file import read_password_file
from node.engine.data.database_layout import NONE
from node.engine.memory.alloc import keep_pages
from node.engine.requests.reply import CommandError
from node.halting import hold_during_halts
from node.lifecycle.daemon import log_to_stderr, settled
from node.lifecycle.log_format import set_log_format
from node.lifecycle.signals import run_to_end
from node.monitoring.readiness import why_not_ready
from node.server import Node, serve
from node.slots.first_role import Assignment, part_of
from node.slots.shape_planner import due
from router.server import Router, StartConsole, make_router
from router.server import build_parser as router_parser

log = logging.getLogger("grapevine.pod")

SETTLED_MS: Final = 500  # a node takes a role once the topology has been stable for this long


@dataclass(frozen=True, slots=True)
class _Start:
    """How the process has started.

    Attributes:
        given: its configuration, without what the pod adds.
        memory: None for a router.
    """

    argv: Sequence[str]
    given: Config
    memory: MemoryLimit | None
    report: PodReport


def parser() -> argparse.ArgumentParser:
    made = Parser(
        prog="grapevine pod",
        description="Runs a node or a router as one of the pods of a cluster that forms itself.",
    )
    made.add_argument("kind", choices=("node", "router"))
    made.add_argument("--port", type=int, metavar="P", help="client port (default: 6379)")
    made.add_argument(
        "--nodes", default=":7000", metavar="SERVICE:PORT",
        help="headless Service of the nodes, named as their StatefulSet, and their client port (default: the"
        " Service that this pod's full name ends with, port 7000)",
    )  # fmt: skip
    made.add_argument("--dir", metavar="DIR", help="the state file's directory (default: the current one)")
    made.add_argument(
        "--shards", type=int, default=3, metavar="N", help="shards of the cluster (%(default)s)"
    )
    made.add_argument(
        "--replicas", type=int, default=1, metavar="N", help="replicas of each shard (%(default)s)"
    )
    made.add_argument(
        "--cluster-mode", choices=("enabled", "disabled"), default="enabled",
        help="disabled: one shard whose clients see a plain Redis (%(default)s)",
    )  # fmt: skip
    made.add_argument(
        "--memory-percent", type=int, metavar="N",
        help="share of the container's memory limit that keys and values may take (maxmemory)",
    )  # fmt: skip
    made.add_argument(
        "--zone-of-node", metavar="NAME",
        help="use the zone of this Kubernetes node; the pod's service account must be allowed to read it",
    )  # fmt: skip
    made.add_argument(
        "--password-file", type=Path, metavar="FILE",
        help="require the password in this file, if it exists",
    )  # fmt: skip
    made.add_argument(
        "--tls-dir", type=Path, metavar="DIR",
        help="require TLS if this directory has tls.crt, with tls.key and ca.crt",
    )  # fmt: skip
    made.add_argument(
        "--encryption-key-file", type=Path, metavar="FILE",
        help="encrypt data on disk with the keys in this file, if it exists",
    )  # fmt: skip
    made.add_argument(
        "--config", type=Path, metavar="FILE", help="configuration file with one `name value` per line"
    )
    made.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="set one parameter")
    return made


def main(argv: Sequence[str], start_console: StartConsole | None = None) -> int:
    """Runs one process until a signal. Returns the exit status. A user error is one line on stderr."""
    argv = expanded(argv, os.environ)
    options = parser().parse_args(argv)
    log_to_stderr()
    keep_pages()
    try:
        shape = Shape(options.shards, options.replicas)
        if options.cluster_mode == "disabled" and options.shards != 1:
            raise ShapeError(f"--shards {options.shards}: with cluster mode disabled there is one shard")
        nodes = _nodes(options.nodes)
        given = Config.load(options.config, options.set)
        options.port = given.integer("port") if options.port is None else options.port
        options.dir = options.dir or given.text("dir")
        set_log_format(given.text("log-format"))

        options.set += _own_settings(options, given)
        tls = _tls_settings(options.tls_dir, options.port, options.kind) if options.tls_dir else ()
        has_names = _clients_use_names(given, options, nodes[0], has_tls=bool(tls))
        options.set = [*tls, *([f"{PREFERRED}=hostname"] if tls or has_names else []), *options.set]

        is_node = options.kind == "node"
        percent = None if "maxmemory" in given.given else options.memory_percent
        memory = MemoryLimit(percent) if is_node else None
        process = _make_node(options, memory) if memory else _make_router(options, start_console)
        start = _Start(argv, given, memory, PodReport(process, socket.gethostname()))
        process.searches = True

        with settled(process.config):
            if is_node and has_names:
                address, directory = announced(process.config, "node").host, process.config.text("dir")
                trio.run(wait_to_join, socket.getfqdn(), address, Path(directory))
            run_to_end(
                _live,
                process,
                nodes,
                shape,
                start,
                has_names,
                mendable=(ConfigError, StartError, StateError, OSError),
            )
    except (ConfigError, StartError, StateError, ShapeError, OSError) as error:
        print(f"grapevine pod: {error}", file=sys.stderr)
        return 1
    return process.exit_status if isinstance(process, Node) else 0


def _own_settings(options: argparse.Namespace, given: Config) -> list[str]:
    """What the pod's place and its Secrets add to the user's settings."""
    settings = []
    if not given.text("machine"):  # a pod's address says nothing about its machine
        machine = os.environ.get("GRAPEVINE_MACHINE") or options.zone_of_node or UNKNOWN_MACHINE
        settings.append(f"machine={machine}")
    if options.zone_of_node:
        settings.append(f"zone={trio.run(zone_of_node, options.zone_of_node)}")

    if options.password_file and (password := _read(options.password_file)):
        settings += [f"requirepass={password}", *_member_login(options.password_file, password, given)]
    elif options.password_file and options.password_file.exists():
        log.warning("%s is empty, so it sets no password: check its Secret", options.password_file)
    if options.encryption_key_file and options.encryption_key_file.exists():
        settings.append(f"encryption-key-file={options.encryption_key_file}")
    return settings


def _member_login(password_file: Path, password: str, given: Config) -> list[str]:
    """The members' own user if its password lies beside the clients'. Else they log in as clients do."""
    own = _read(password_file.with_name(MEMBER_PASSWORD_FILE))
    if own and not given.text("masteruser"):
        return [f"masteruser={MEMBER_USER}", f"masterauth={own}"]
    return [f"masterauth={password}"]


def _nodes(text: str) -> tuple[str, int]:
    name, port = split_address(text)
    if not port.isdecimal() or not 0 < int(port) < 65_536 - BUS_PORT_OFFSET:
        raise StartError(f"--nodes {text}: write it as SERVICE:PORT")
    name = name or socket.getfqdn().partition(".")[2]
    if not name:
        raise StartError(
            f"--nodes {text}: this machine is called {socket.getfqdn()}, which names no Service: is"
            " serviceName of the StatefulSet set?"
        )
    return name, int(port)


def _tls_settings(directory: Path, port: int, kind: str) -> tuple[str, ...]:
    """The settings that switch a pod's usual port to TLS. A node announces its name from the start,
    because no certificate lists its address. A router's name is not in DNS."""
    if not (directory / "tls.crt").exists():
        return ()
    for name in ("tls.key", "ca.crt"):
        if not (directory / name).exists():
            raise StartError(f"{directory} has a tls.crt and no {name}: the Secret needs all three")
    return (
        "port=0",
        f"tls-port={port}",
        f"tls-cert-file={directory / 'tls.crt'}",
        f"tls-key-file={directory / 'tls.key'}",
        f"tls-ca-cert-file={directory / 'ca.crt'}",
        "tls-auth-clients=no",
        "tls-replication=yes",
        "tls-cluster=yes",
        *([f"cluster-announce-hostname={socket.getfqdn()}"] if kind == "node" else []),
    )


def _clients_use_names(given: Config, options: argparse.Namespace, domain: str, *, has_tls: bool) -> bool:
    """Whether clients connect to the nodes themselves, and by the names of their pods."""
    is_named_by_service = f"{socket.getfqdn().partition('.')[2]}.".startswith(f"{domain}.")
    has_other_address = given.text("cluster-announce-ip") not in ("", os.environ.get("POD_IP"))
    if not is_named_by_service or has_other_address or given.text("cluster-announce-hostname"):
        return False

    if options.cluster_mode == "disabled":  # Sentinel clients ask a Service for each new address
        return has_tls and options.replicas > 0
    if given.text("spread-databases") == NONE:  # as in a drop-in, only routers serve clients
        return False
    return has_tls or PREFERRED not in given.given or given.text(PREFERRED) == "hostname"


def _check_keys(config: Config) -> None:
    """Raises StartError if the gossip key is missing. A missing Secret is mounted as an empty directory."""
    path = config.text(PARAMETER)
    if path and not Path(path).exists():
        raise StartError(
            f"the key of the cluster bus is missing ({path}): kubectl create secret generic grapevine-gossip"
            " --from-literal=gossip.keys=$(openssl rand -hex 32)"
        )


def _make_node(options: argparse.Namespace, memory: MemoryLimit) -> Node:
    mode = "cluster-enabled" if options.cluster_mode == "enabled" else "replication-group"
    given = [f"port={options.port}", f"dir={options.dir}", f"{mode}=yes"]
    if memory.percent:
        given.append(f"maxmemory={memory.share_bytes}")
    config = Config.load(options.config, [*given, *options.set])
    _check_keys(config)
    return Node(config)


def _make_router(options: argparse.Namespace, start_console: StartConsole | None) -> Router:
    config = Config.load(options.config, options.set)
    _check_keys(config)
    words = [f"--set=port={options.port}", "--dir", options.dir]
    if options.config:
        words += ["--config", str(options.config)]
    for setting in options.set:
        words += ["--set", setting]
    return make_router(router_parser().parse_args(words), start_console)


def _read(path: Path) -> str:
    try:
        return read_password_file(path)
    except FileNotFoundError:
        return ""


def _account() -> ServiceAccount | None:
    try:
        return ServiceAccount()
    except NoAccount as error:
        log.debug("not using the Kubernetes API: %s", error)
        return None


async def _live(
    process: Node | Router,
    nodes: tuple[str, int],
    shape: Shape,
    start: _Start,
    has_names: bool,
) -> None:
    hold_during_halts()
    account = _account()
    room = SnapshotRoom(process.config) if isinstance(process, Node) else None
    async with (
        recording_events(account, socket.gethostname(), os.environ.get("POD_UID", "")) as record,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(_find_part, process, nodes, shape, start, room, has_names, account, record)
        if room is not None:
            nursery.start_soon(room.run, record)
        if start.memory is not None and isinstance(process, Node):
            nursery.start_soon(start.memory.watch, process.config, record, partial(usage_of, process))
        if isinstance(process, Node):
            await serve(process)
        else:
            process.after_drain = partial(_leave_if_scaled_away, process.service, account)
            await process.run()
        nursery.cancel_scope.cancel("the process has ended")


async def _find_part(
    process: Node | Router,
    nodes: tuple[str, int],
    shape: Shape,
    start: _Start,
    room: SnapshotRoom | None,
    has_names: bool,
    account: ServiceAccount | None,
    record: Record,
) -> None:
    await process.joined.wait()
    service = process.service
    assert service is not None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(PeerSearch(service, nodes, shape.nodes, record).run)
        assert process.cluster is not None
        service.on_wrong_key = WrongKeyEvents(process.cluster.health, record).note
        name = nodes[0].partition(".")[0]  # of the nodes' StatefulSet, and of the chart's ConfigMap
        follow = partial(_follow_manifests, process, start, account, name, record)

        if isinstance(process, Node):
            nursery.start_soon(record_roles, service, record)
            find = partial(_find_shortage, process.config, nodes)
            pod_shape = PodShape(process, service, socket.gethostname(), shape, account, record, find)
            removal = Removal(pod_shape.stateful_set, nodes[0])
            last_copy = LastCopy(process, pod_shape.stateful_set, removal, shape.replicas, _grace_s(), record)
            process.before_end = partial(_before_end, pod_shape, last_copy, removal)
            process.before_last_save = partial(_before_last_save, pod_shape, last_copy)

            assert start.memory is not None
            assert room is not None
            nursery.start_soon(follow, NodePart(process, start.memory, room, pod_shape.stateful_set))
            nursery.start_soon(removal.find_service)
            nursery.start_soon(last_copy.run)
            nursery.start_soon(pod_shape.run)
            if has_names:  # before the role, so that a new cluster's first clients get no addresses
                await announce_name(socket.getfqdn(), process.cluster, process.config)
            await _take_part(process, service, shape, pod_shape)
        else:
            if account is not None:
                nursery.start_soon(LostRouters(service, account, socket.gethostname(), record).run)

            calm_s = NAMED_CALM_S if has_names else CALM_S
            nursery.start_soon(follow, PodPart())
            await _take_turn(process, StatefulSet(account, name), account, calm_s, start.report)


async def _follow_manifests(
    process: Node | Router,
    start: _Start,
    account: ServiceAccount | None,
    config_map: str,
    record: Record,
    part: PodPart,
) -> None:
    config, service, settings = process.config, process.service, process.settings
    if (directory := mounted_directory(config)) is None:
        return
    assert service is not None
    assert settings is not None
    config.file = directory / CONFIG_KEY  # for GRAPEVINE CONFIG RELOAD: the other one never changes
    stated, share = StatedConfig(account, config_map, directory), OwnShare(os.environ)

    async def read() -> Wanted | None:
        data = await stated.read()
        if data is None or CONFIG_KEY not in data:
            return None

        data = share.within(data, start.memory.limit_bytes if start.memory else None)
        options = parser().parse_args(restated(start.argv, os.environ, data))
        wanted = Config.load(config.file, options.set, lines=data[CONFIG_KEY].split("\n"))
        return Wanted.of(wanted, options.memory_percent, allows_eviction=data.get("ALLOW_EVICTION") == "yes")

    started = Wanted.of(start.given, start.memory.percent if start.memory else None)
    own = config.on_command_line - start.given.on_command_line - {"maxmemory"}
    applied = settings.applied  # its `decided` is replaced at each decision
    live = LiveParameters(config, started, own, lambda: applied.decided.values(), part, record)  # noqa: PLW0108
    start.report.fields[PENDING_FIELD] = lambda: ",".join(sorted(live.pending))
    await live.run(read, lambda: len(service.topology.members))


async def _find_shortage(config: Config, nodes: tuple[str, int], shards: int, size: NodeSize) -> str:
    domain, port = nodes
    log_in_as(Login(config.text("masteruser"), password_of(config)))
    return await find_shortage(f"{domain.partition('.')[0]}-{{}}.{domain}", port, shards, size)


def _grace_s() -> int:
    text = os.environ.get(GRACE_VARIABLE) or str(GRACE_S)
    if not text.isdecimal():
        raise StartError(f"{GRACE_VARIABLE}={text}: give the pod's terminationGracePeriodSeconds, or 0")
    return int(text)


async def _before_end(pod_shape: PodShape, last_copy: LastCopy, removal: Removal) -> None:
    terminated_s = trio.current_time()
    is_removed = await removal.interrupts(pod_shape.before_end, pod_shape.others_stop)
    if not pod_shape.left:
        await last_copy.protect(terminated_s, is_removed=is_removed)


async def _before_last_save(pod_shape: PodShape, last_copy: LastCopy) -> None:
    if not pod_shape.left:
        await last_copy.request_snapshot()


def _own_place(account: ServiceAccount | None) -> tuple[StatefulSet, int]:
    """This pod's StatefulSet, and its number there."""
    name, _, number = socket.gethostname().rpartition("-")
    return (StatefulSet(account, name), int(number)) if number.isdecimal() else (StatefulSet(None, ""), 0)


async def _take_turn(
    router: Router, nodes: StatefulSet, account: ServiceAccount | None, calm_s: float, report: PodReport
) -> None:
    routers, number = _own_place(account)
    turn = RouterTurn(router.service, nodes, routers, _grace_s(), calm_s, lambda: not why_not_ready(router))
    router.before_drain = partial(turn.wait, number, router.announce_stop)
    report.fields[STAGE_FIELD] = lambda: turn.stage.value
    await turn.run()


async def _leave_if_scaled_away(service: Service, account: ServiceAccount | None) -> None:
    """A router that will not come back says so. Else it would be reported as down for an hour."""
    routers, number = _own_place(account)
    if await routers.has_dropped(number):
        log.info("this pod is being removed: it leaves the cluster")
        await service.leave()


async def _take_part(node: Node, service: Service, shape: Shape, pod_shape: PodShape) -> None:
    """Gives this node a role whenever it has none.

    Once a wanted shape is set, the members assign the roles. A node that is left over becomes an extra
    replica.
    """
    last_logged = ""
    while not pod_shape.ending:
        topology = service.topology
        with trio.move_on_after(SETTLED_MS / 1000):
            await service.wait_changed(topology.version)
            continue
        cluster = node.cluster
        assert cluster is not None
        if cluster.election.state != "alone" and not _claim_failed(service.id, topology):
            await service.wait_changed(topology.version)
            continue
        if topology.ranges() and topology.wish is not None:
            await pod_shape.counted.wait()
            topology = service.topology
            wish = topology.wish
            if wish is None or not wish.settled or service.id not in due(topology, wish).free:
                await service.wait_changed(topology.version)
                continue
            shape = Shape(len({shard_id for _, _, shard_id in topology.ranges()}), wish.shape.replicas)
        part = part_of(service.id, topology, shape)
        if part.waits_for:
            if part.waits_for != last_logged:
                log.info("waiting for %s", part.waits_for)
            last_logged = part.waits_for
            await service.wait_changed(topology.version)
            continue
        await _take(part, cluster.add_slots, cluster.replicate)


def _claim_failed(me: str, topology: Topology) -> bool:
    """Whether this node has founded a shard during formation but got no slots: these are two decisions.

    If other nodes take all slots, the shape planner gives it another role.
    """
    shard = topology.shard_led_by(me)
    forming = topology.wish is None and topology.slots_assigned() < SLOT_COUNT
    return forming and shard is not None and not topology.ranges_of(shard.id)


async def _take(
    part: Assignment,
    add_slots: Callable[[Sequence[int]], Awaitable[object]],
    replicate: Callable[[str], Awaitable[object]],
) -> None:
    try:
        if part.slots:
            log.info("claiming slots %d-%d", part.slots[0], part.slots[-1])
            await add_slots(part.slots)
        else:
            log.info("follows %s", part.primary)
            await replicate(part.primary)
    except (ChangeRefused, NoMajority, CommandError) as error:
        log.info("retrying to choose a role: %s", error)
