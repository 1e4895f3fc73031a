"""What the proxy does with a pipeline's blocking commands when a node skips, refuses or loses them."""

import pytest

from client.resp import encode_command
from node.engine.requests.phrases import unconfirmed_read
from router.proxy.repeats import commands_of, footprint_of_request
from tests.support.proxy_nodes import Nodes, keys_of_all

SKIPPED = b"-SKIPPED a blocking command has to wait\r\n"
UNCONFIRMED = b"-%b\r\n" % unconfirmed_read()
OK = b"+OK\r\n"
HERE, THERE, _ = (key.decode() for key in keys_of_all())


class Scene:
    def __init__(self, lines: str, *, tries: bool = True) -> None:
        self.nodes = Nodes()
        self.backend = self.nodes.backends[0]
        self.backend.tries = tries
        self.client = self.nodes.client()
        assert self.client.feed(b"".join(encode_command(*line.split()) for line in lines.split("|"))) == b""

    def sent(self, owner: int = 0) -> list[str]:
        return [b" ".join(each).decode() for each in commands_of(self.nodes.backends[owner].take_output())]

    def runs_alone(self, name: str) -> bool:
        """Whether the client has got no reply, and that command has gone to Python."""
        return self.client.feed(b"") == b"" and [each for each, _ in self.nodes.aside] == [name]


@pytest.mark.parametrize("line", [f"GET {THERE}", f"SET {THERE} 1", f"BLPOP {THERE} 0"])
def test_a_request_for_another_node_awaits_the_pop(line: str) -> None:
    """Even a read, which must see what the job's producer has written before the job."""
    scene = Scene(f"BLPOP {HERE} 0|GET {HERE}|DEL {HERE}|{line}|PING")
    assert scene.sent() == [f"ROUTER-TRY BLPOP {HERE} 0", f"GET {HERE}", f"DEL {HERE}", "ROUTER-TRY"]
    assert scene.sent(1) == []

    scene.nodes.backends[1].tries = True
    scene.backend.feed(b"+job\r\n$-1\r\n:0\r\n" + OK)
    assert scene.client.feed(b"") == b"+job\r\n$-1\r\n:0\r\n"
    assert scene.sent(1)[0].endswith(line)


def test_a_node_of_an_older_release_gets_no_try() -> None:
    scene = Scene(f"BLPOP {HERE} 0|GET {HERE}", tries=False)
    assert scene.sent() == []
    assert scene.runs_alone("blpop")


@pytest.mark.parametrize("pop", [SKIPPED, b"-MOVED 1 node:2\r\n"])
def test_a_run_that_is_skipped_is_taken_again(pop: bytes) -> None:
    scene = Scene(f"BLPOP {HERE} 0|GET {HERE}|DEL {HERE}")
    assert len(scene.sent()) == 4
    scene.backend.feed(pop + SKIPPED * 2 + OK)

    assert scene.runs_alone("blpop")
    assert scene.nodes.refused == []
    assert not scene.client.would_repeat_write

    scene.client.finish(b"+job\r\n")
    assert scene.client.feed(b"") == b"+job\r\n"
    assert scene.sent() == [f"GET {HERE}", f"DEL {HERE}"]
    assert scene.client.command_count == 3


def test_a_request_that_was_withdrawn_from_a_skipped_run_is_taken_once() -> None:
    scene = Scene(f"BLPOP {HERE} 0|DEL {HERE}")
    assert len(scene.sent()) == 3
    scene.backend.withdraw_after(1)
    scene.backend.feed(SKIPPED)

    assert scene.runs_alone("blpop")
    assert scene.client.to_resend() == []

    scene.client.finish(b"+job\r\n")
    assert scene.client.feed(b"") == b"+job\r\n"
    assert scene.sent() == [f"DEL {HERE}"]


def test_a_run_that_was_not_sent_is_taken_again() -> None:
    scene = Scene(f"BLPOP {HERE} 0|DEL {HERE}")
    scene.backend.fail()
    assert scene.runs_alone("blpop")
    assert scene.nodes.refused == []


def test_a_read_whose_reply_was_dropped_waits_on_if_only_reads_follow() -> None:
    scene = Scene(f"XREAD BLOCK 0 STREAMS {HERE} 0|GET {HERE}")
    scene.backend.feed(UNCONFIRMED * 2 + OK)
    assert scene.runs_alone("xread")


def test_it_is_never_sent_again_ahead_of_a_write_that_has_run() -> None:
    scene = Scene(f"XREAD BLOCK 0 STREAMS {HERE} 0|INCR {HERE}")
    scene.backend.feed(UNCONFIRMED + b":1\r\n" + OK)

    lost = scene.client.to_resend()
    assert [why for *_, why in lost] == [UNCONFIRMED, b":1\r\n"]
    assert not any(footprint_of_request(request).is_repeatable for *_, request, _ in lost)
    assert scene.nodes.aside == []
