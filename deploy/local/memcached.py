"""The table rows and example commands for `grapevine up --engine memcached`."""

from __future__ import annotations

from dataclasses import replace

from client.inspection.cluster_view import Row
from client.ports import BUS_OFFSET
from client.topology import Address, parse_address
from deploy.local.access.client_options import ClientOptions, at_host
from deploy.spec.plan import ClusterPlan


def memcached_row(row: Row) -> Row:
    """Converts a row from the node's Redis port, which we polled, to its memcached port."""
    address = parse_address(row.address)
    port = address.port - BUS_OFFSET
    state = "ok" if row.state == "stand-alone" else row.state
    return replace(
        row, node=f"node-{port}", role="node", address=str(Address(address.host, port)), state=state
    )


def pymemcache(kind: str, servers: str, plan: ClusterPlan) -> str:
    """The Python code that creates a pymemcache client. `kind`: its class, with the module."""
    module, name = kind.rsplit(".", 1)
    ssl = "import ssl; " if plan.memcached_tls else ""
    context = ", tls_context=ssl.create_default_context()" if plan.memcached_tls else ""
    return f"{ssl}from {module} import {name}; cache = {name}({servers}{context})"


def memcached_hints(plan: ClusterPlan) -> tuple[str, ...]:
    """Example commands that connect to the memcached nodes."""
    shell = ClientOptions.of(plan.directory).shell
    first = plan.client_address_of(plan.node_ports[0])
    servers = ", ".join(f'"{plan.client_address_of(port)}"' for port in plan.node_ports[:3])
    more = ", ..." if len(plan.node_ports) > 3 else ""
    return (
        f"Python   {pymemcache('pymemcache.client.hash.HashClient', f'[{servers}{more}]', plan)}",
        f"nodes    {first} is the configuration endpoint, too (config get cluster)",
        f"shell    redis-cli {at_host(first.host)}-p {first.port + BUS_OFFSET}{shell}   (for Redis clients)",
    )
