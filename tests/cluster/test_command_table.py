"""Walks the command table on every kind of process."""

from contextlib import ExitStack, closing

import pytest

from bench.harness.samples import rows, sample
from client.resp import ReplyParser
from tests.cluster.access import open_socket
from tests.cluster.group import running_group
from tests.cluster.local import running_cluster
from tests.support.oracle import NodeServer, Wire

pytestmark = [pytest.mark.slow, pytest.mark.extended]

KINDS = [
    "stand-alone",
    "primary",
    "replica",
    "router",
    "proxy",
    "group primary",
    "group replica",
    "group router",
]
# These change the process or the connection, or do not reply at once.
FLAGS_LEFT_OUT = {"admin", "blocking"}
LEFT_OUT = {"subscribe", "psubscribe", "ssubscribe", "client|reply", "wait", "waitaof"}
LEFT_OUT |= {"quit", "reset", "multi", "hello"}


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    with ExitStack() as stack:
        cluster = stack.enter_context(running_cluster(tmp_path_factory.mktemp("c"), shards=2))
        proxied = running_cluster(
            tmp_path_factory.mktemp("p"), shards=2, replicas=0, settings=("router-mode=proxy",)
        )
        proxy = stack.enter_context(proxied).router_port
        group = stack.enter_context(running_group(tmp_path_factory.mktemp("g"), replicas=1))
        primaries = [each.port for each in cluster.primaries()]
        replica = next(port for port in cluster.ports if port not in primaries)
        found = [stack.enter_context(NodeServer()).port, primaries[0], replica, cluster.router_port, proxy]
        yield dict(zip(KINDS, [*found, *group.nodes, group.router], strict=True))


def ask(port, *words):
    with open_socket(port) as link, closing(Wire(link)) as wire:
        return ReplyParser().feed(wire.call(*words))[0]


@pytest.mark.parametrize("kind", KINDS)
def test_every_command_is_described(ports, kind):
    names = ask(ports[kind], b"COMMAND", b"LIST")
    count = ask(ports[kind], b"COMMAND", b"COUNT")
    assert len(ask(ports[kind], b"COMMAND")) == count > 200
    assert len(ask(ports[kind], b"COMMAND", b"DOCS")) == 2 * count
    assert len(ask(ports[kind], b"COMMAND", b"DOCS", *names)) == 2 * len(names)
    assert None not in ask(ports[kind], b"COMMAND", b"INFO", *names)


@pytest.mark.parametrize("kind", KINDS)
def test_no_command_ends_in_an_internal_error(ports, kind):
    broken = []
    with open_socket(ports[kind]) as link, closing(Wire(link)) as wire:
        for spec in rows():
            if spec.flags & FLAGS_LEFT_OUT or spec.name in LEFT_OUT:
                continue
            if b"internal error" in wire.call(*sample(spec)):
                broken.append(spec.name)
    assert broken == []
