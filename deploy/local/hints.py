"""The example client commands that are printed when a cluster is ready."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from client.ports import LOCAL_HOST
from client.topology import Address, EndpointPorts
from deploy.local.access.client_options import ClientOptions, at_host
from deploy.local.access.password import password_file
from deploy.local.access.tls_files import read_drop_in_tls
from deploy.local.access.tls_lines import ca_of_server
from deploy.local.memcached import memcached_hints, pymemcache
from deploy.spec.plan import ClusterPlan

if TYPE_CHECKING:
    from collections.abc import Iterator


def hints_of(plan: ClusterPlan, needs: ClientOptions) -> tuple[str, ...]:
    """Example commands that connect to the cluster, for a shell and for Python."""
    if needs.user or (needs.password and not password_file(plan.directory).exists()):
        return ("password export REDISCLI_AUTH=PASSWORD", *_examples(plan, needs))
    return _examples(plan, needs)


def _examples(plan: ClusterPlan, needs: ClientOptions) -> tuple[str, ...]:
    if not plan.has_members:
        return memcached_hints(plan)
    if plan.endpoints is not None and plan.plain:
        return endpoint_hints(
            plan.endpoints, plan.address_of(plan.node_ports[0]), needs, plan.host or LOCAL_HOST
        )
    if (tls := read_drop_in_tls(plan.directory)) is not None:
        return tuple(_with_owners_tls(plan, needs, tls.plain_port))
    return tuple(_of_cluster(plan, needs))


def _with_owners_tls(plan: ClusterPlan, needs: ClientOptions, plain_port: int) -> Iterator[str]:
    config = plan.config
    if ca := ca_of_server(config):
        yield f"TLS      export SSL_CERT_FILE={shlex.quote(ca)}"
    yield from _of_cluster(plan, needs._replace(certificate=config.text("tls-auth-clients") == "yes"))
    yield f"         clients that check names need a host that {config.text('tls-cert-file')} names"

    if plain_port:
        entry = plan.router_address(plain_port)
        plain = needs._replace(tls=False)
        shell = f"{at_host(entry.host)}-p {entry.port}{plain.shell}"
        yield f"no TLS   redis-cli {shell}   (any client: {plain.url(entry)})"


def _of_sentinel_port(plan: ClusterPlan, needs: ClientOptions) -> Iterator[str]:
    settings = plan.settings
    if plan.hides_cluster and (port := int(settings.get("sentinel-port", "0"))):
        yield sentinel_hint(
            plan.router_address(port), needs, settings.get("sentinel-master-name", "mymaster")
        )


def _of_cluster(plan: ClusterPlan, needs: ClientOptions) -> Iterator[str]:
    entry = plan.address_of(plan.router_port or plan.node_ports[0])
    options = f'host="{entry.host}", port={entry.port}{needs.python}'
    shell = f"{at_host(entry.host)}-p {entry.port}{needs.shell}"
    if plan.memcached_port:
        where = f'"{entry.host}:{plan.memcached_port}"'
        yield f"memcache {pymemcache('pymemcache.Client', where, plan)}"
    if plan.router_port and plan.carries:
        yield f"shell    redis-cli {shell}   (any client: {needs.url(entry)})"
        yield f"Python   {needs.imports}import redis; r = redis.Redis({options})"
        yield from _of_sentinel_port(plan, needs)
    else:
        if plan.proxy_port:
            plain = needs.url(entry._replace(port=plan.proxy_port))
            to_proxy = f"{at_host(entry.host)}-p {plan.proxy_port}{needs.shell}"
            yield f"proxy    redis-cli {to_proxy}   (any client: {plain})"
        yield f"shell    redis-cli -c {shell}"
        yield f"Python   {needs.imports}from redis.cluster import RedisCluster; r = RedisCluster({options})"
        if plan.proxy_port:
            yield "for      caches and cluster clients. To replace one Redis: grapevine up --drop-in"


def endpoint_hints(
    endpoints: EndpointPorts, node: Address, needs: ClientOptions, host: str = LOCAL_HOST
) -> tuple[str, ...]:
    """Example commands that connect to a replication group.

    `node`: the first node, for a group without a router. `host`: the router's.
    """
    hints = [f"shell    redis-cli {at_host(node.host)}-p {node.port}{needs.shell}"]
    if endpoints.primary:
        hints = [
            f"shell    redis-cli {at_host(host)}-p {endpoints.primary}{needs.shell}",
            f'Python   {needs.imports}import redis; r = redis.Redis(host="{host}", port={endpoints.primary}'
            f"{needs.python})",
        ]
    if endpoints.reader:
        hints[0] += f"   (reads only: {endpoints.reader})"
    if endpoints.sentinel:
        hints.append(sentinel_hint(Address(host, endpoints.sentinel), needs))
    return tuple(hints)


def sentinel_hint(address: Address, needs: ClientOptions, name: str = "mymaster") -> str:
    """The line that follows the example for Python, for a Sentinel port with this master name."""
    arguments = f'[("{address.host}", {address.port})]{needs.python}'
    if needs.tls:
        certificate = ', "ssl_certfile": "CLIENT.crt", "ssl_keyfile": "CLIENT.key"' * needs.certificate
        arguments += f', sentinel_kwargs={{"ssl": True{certificate}}}'
    return f'         or redis.Sentinel({arguments}).master_for("{name}")'
