"""After a refusal, a proxy's connection serves no later request for that slot, and no message."""

import pytest

from foundation.slots import slot_of
from node.engine.requests.routers import resume
from tests.support.engines import Clocked
from tests.support.oracle import request


@pytest.mark.parametrize("line", ["MOVE k 1", "COPY k k DB 1"])
def test_a_refusal_from_inside_a_command_fences_too(line):
    ours = Clocked("cluster-enabled=yes", "cluster-databases=2")
    ours.engine.set_owners([b"127.0.0.1:1", b"127.0.0.1:2"])
    ours.engine.set_self_owner(0, True)
    ours.engine.set_serving(True)
    ours.engine.set_slot_range(0, 16_383, 0)
    assert ours.feed(request([b"SET", b"k", b"v"])) == b"+OK\r\n"
    ours.session.library_name = b"grapevine-router"
    ours.engine.set_migrating(slot_of(b"k"), 1)

    assert ours.feed(request(line.encode().split())).startswith(b"-TRYAGAIN Multiple keys")
    assert ours.feed(request([b"PUBLISH", b"news", b"1"])).startswith(b"-TRYAGAIN An earlier request")


def test_a_transaction_that_is_refused_at_its_end_fences_its_slot():
    ours = Clocked("cluster-enabled=yes")
    ours.engine.set_owners([b"127.0.0.1:1", b"127.0.0.1:2"])
    ours.engine.set_self_owner(0, True)
    ours.engine.set_serving(True)
    ours.engine.set_slot_range(0, 16_383, 0)
    ours.session.library_name = b"grapevine-router"
    assert ours.feed(b"SET k 1\r\nMULTI\r\nINCR k\r\nINCR {k}new\r\n").endswith(b"+QUEUED\r\n")
    ours.engine.set_migrating(slot_of(b"k"), 1)

    assert ours.feed(b"EXEC\r\n").startswith(b"-TRYAGAIN Multiple keys")
    assert ours.feed(b"INCR k\r\n").startswith(b"-TRYAGAIN An earlier request")
    assert ours.feed(b"INCR other\r\n") == b":1\r\n"


def test_a_fence_holds_for_the_rest_of_its_own_pipeline():
    ours = Clocked()
    ours.session.library_name = b"grapevine-router"
    ours.engine.read_only = True
    replies = ours.feed(request([b"SET", b"k", b"v"]) + request([b"GET", b"k"])).splitlines()
    assert [reply.split()[0] for reply in replies] == [b"-READONLY", b"-TRYAGAIN"]


@pytest.mark.parametrize("refused", ["SET k v", "FLUSHALL"])
@pytest.mark.parametrize("line", ["PUBLISH news 1", "SPUBLISH news 1", "EVAL return 0", "FCALL f 1 other"])
def test_nothing_may_publish_behind_a_refused_request_until_the_proxy_resumes(refused, line):
    ours = Clocked(hash_key=bytes(16))  # a random one would put two keys into one slot now and then
    ours.session.library_name = b"grapevine-router"
    ours.engine.read_only = True
    assert ours.feed(request(refused.encode().split())).startswith(b"-READONLY")
    ours.engine.read_only = False

    assert ours.feed(request(line.encode().split())).startswith(b"-TRYAGAIN An earlier request")
    assert ours.feed(request([b"SET", b"third", b"v"])) == b"+OK\r\n"
    resume(ours.session)
    assert not ours.feed(request(line.encode().split())).startswith(b"-TRYAGAIN")
