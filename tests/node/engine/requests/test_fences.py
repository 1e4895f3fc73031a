"""After a refusal, a proxy's connection serves no later request for that slot."""

from tests.support.engines import Clocked
from tests.support.oracle import request


def test_a_fence_holds_for_the_rest_of_its_own_pipeline():
    ours = Clocked()
    ours.session.library_name = b"grapevine-router"
    ours.engine.read_only = True
    replies = ours.feed(request([b"SET", b"k", b"v"]) + request([b"GET", b"k"])).splitlines()
    assert [reply.split()[0] for reply in replies] == [b"-READONLY", b"-TRYAGAIN"]
