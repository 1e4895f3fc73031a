"""The example client commands that are printed when a cluster is ready."""

from __future__ import annotations

from typing import TYPE_CHECKING

from client.ports import LOCAL_HOST
from deploy.local.access.client_options import ClientOptions
from deploy.local.memcached import memcached_hints, pymemcache
from deploy.local.plan import MEMCACHED, ClusterPlan, at_host, endpoint_hints

if TYPE_CHECKING:
    from collections.abc import Iterator


def hints_of(plan: ClusterPlan) -> tuple[str, ...]:
    """Example commands that connect to the cluster, for a shell and for Python."""
    needs = ClientOptions.of(plan.directory)
    if plan.engine == MEMCACHED:
        return memcached_hints(plan)
    if plan.endpoints is not None and plan.plain:
        return endpoint_hints(
            plan.endpoints, plan.address_of(plan.node_ports[0]), needs, plan.host or LOCAL_HOST
        )
    return tuple(_of_cluster(plan, needs))


def _of_cluster(plan: ClusterPlan, needs: ClientOptions) -> Iterator[str]:
    entry = plan.address_of(plan.router_port or plan.node_ports[0])
    options = f'host="{entry.host}", port={entry.port}{needs.python}'
    shell = f"{at_host(entry.host)}-p {entry.port}{needs.shell}"
    if plan.memcached_port:
        where = f'"{entry.host}:{plan.memcached_port}"'
        yield f"memcache {pymemcache('pymemcache.Client', where, plan)}"
    if plan.router_port and plan.carries:
        yield f"shell    redis-cli {shell}   (any client: redis{'s' * needs.tls}://{entry})"
        yield f"Python   {needs.imports}import redis; r = redis.Redis({options})"
    else:
        if plan.proxy_port:
            plain = f"redis{'s' * needs.tls}://{entry.host}:{plan.proxy_port}"
            to_proxy = f"{at_host(entry.host)}-p {plan.proxy_port}{needs.shell}"
            yield f"plain    redis-cli {to_proxy}   (any client: {plain})"
        yield f"shell    redis-cli -c {shell}"
        yield f"Python   {needs.imports}from redis.cluster import RedisCluster; r = RedisCluster({options})"
        if plan.proxy_port:
            yield "for      caches and cluster clients. To replace one Redis: grapevine up --drop-in"
