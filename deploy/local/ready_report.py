"""What a launcher prints when its cluster is ready, or cannot become so."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from client.errors import Failed
from client.inspection.cluster_checks import harmful_settings, missing_copies
from client.inspection.cluster_view import build_rows
from client.inspection.node_view import NodeView
from client.inspection.stray_data import remote_nodes
from client.ports import LOCAL_HOST
from client.settings import settings_at
from client.topology import Address, parse_address
from deploy.local.access.client_options import ClientOptions
from deploy.local.bind import member_bind_of
from deploy.local.hints import hints_of
from deploy.local.launched import Launched
from deploy.local.memcached import memcached_row
from deploy.spec.plan import ClusterPlan
from node.cluster.announcement import announced, is_loopback, reachable
from node.config.config import ConfigError, StartError
from node.network.listeners import addresses_to_bind


def report_missing_copies(cluster: Launched) -> None:
    """A first start waits until writes are taken, so it names at once a setting that prevents them."""
    with suppress(ConfigError):  # the processes report that
        config = cluster.plan.config
        for finding in missing_copies(dict(config.shown()), cluster.plan.replicas):
            cluster.reporter.note(f"warning: {finding}")


async def report_data(cluster: Launched, member: Address) -> None:
    """Says whether the data survives a restart."""
    settings = {}
    with suppress(Failed):  # the launcher's user may lack the permission
        settings = await settings_at(member)
    with suppress(ConfigError):  # the file has changed since the processes read it
        config = cluster.plan.config
        cluster.reporter.note(describe_data(config.shown() | settings))


async def report_ready(
    cluster: Launched, seen: Mapping[Address, NodeView | str], first_hints: Sequence[str] = ()
) -> None:
    """Prints the settings that do harm, the members, and how clients connect."""
    for finding in (*harmful_settings(seen), *remote_nodes(seen.values())):
        cluster.reporter.note(f"warning: {finding}")

    rows = build_rows(seen)
    independent = not cluster.plan.has_members
    if independent:
        rows = [memcached_row(row) for row in rows]

    ports = tuple(port for port in cluster.plan.node_ports if cluster.plan.address_of(port) in seen)
    needs = ClientOptions.of(cluster.plan.directory)
    answering = [at for at in map(cluster.plan.address_of, ports) if not isinstance(seen[at], str)]
    if answering and not independent:
        needs = await needs.checked_at(answering[0])

    hints = (*first_hints, *hints_of(replace(cluster.plan, ports=ports), needs))
    for_clients, for_members = _outward_hosts(cluster.plan)
    if not is_loopback(for_members):
        rows = [
            replace(row, address=str(parse_address(row.address)._replace(host=for_members))) for row in rows
        ]
    if not is_loopback(for_clients):
        hints = (*hints, f"remote   clients on other machines use {for_clients} in place of {LOCAL_HOST}")
    cluster.reporter.ready(rows, hints, plain=independent or cluster.plan.shards == 1)


def _outward_hosts(plan: ClusterPlan) -> tuple[str, str]:
    """The addresses that other machines use for the clients' ports and for the members'."""
    if plan.host:
        return LOCAL_HOST, LOCAL_HOST
    try:
        config = plan.config
        for_clients = config.text("cluster-announce-ip") or reachable(addresses_to_bind(config))
        is_hidden = member_bind_of(plan, config) == LOCAL_HOST
        return for_clients, LOCAL_HOST if is_hidden else announced(config, "node").host
    except ConfigError, StartError:  # the file has changed since the processes read it
        return LOCAL_HOST, LOCAL_HOST


def describe_data(values: Mapping[str, str]) -> str:
    """One line for the user on whether the data survives a restart with these parameters."""
    if values["appendonly"] == "yes":
        return "data     in memory, and on disk in a log (appendonly yes)"

    rules = values["save"]
    if rules and values["dbfilename"]:
        return f"data     in memory, and in periodic snapshots (save {rules})"

    if values["tiering-dir"]:
        return "data     in memory and tiering-dir, until a node stops; --set appendonly=yes keeps it"
    return "data     in memory only; --set appendonly=yes keeps it on disk as well"
