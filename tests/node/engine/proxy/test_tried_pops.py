"""What the proxy does with a pipeline's blocking commands when a node skips, refuses or loses them."""

import pytest

from node.engine.requests.phrases import unconfirmed_read
from tests.support.proxy_nodes import Pipelined, keys_of_all

SKIPPED = b"-SKIPPED a blocking command has to wait\r\n"
UNCONFIRMED = b"-%b\r\n" % unconfirmed_read()
OK = b"+OK\r\n"
HERE, THERE, _ = (key.decode() for key in keys_of_all())


@pytest.mark.parametrize("line", [f"GET {THERE}", f"SET {THERE} 1", f"BLPOP {THERE} 0"])
def test_a_request_for_another_node_awaits_the_pop(line: str) -> None:
    """Even a read, which must see what the job's producer has written before the job."""
    scene = Pipelined(f"BLPOP {HERE} 0|GET {HERE}|DEL {HERE}|{line}|PING")
    assert scene.sent() == [f"ROUTER-TRY BLPOP {HERE} 0", f"GET {HERE}", f"DEL {HERE}", "ROUTER-TRY"]
    assert scene.sent(1) == []

    scene.backend.feed(b"+job\r\n$-1\r\n:0\r\n" + OK)
    assert scene.client.feed(b"") == b"+job\r\n$-1\r\n:0\r\n"
    assert scene.sent(1)[0].endswith(line)


def test_a_node_of_an_older_release_gets_no_try() -> None:
    scene = Pipelined(f"BLPOP {HERE} 0|GET {HERE}", tries=False)
    assert scene.sent() == []
    assert scene.runs_alone("blpop")


@pytest.mark.parametrize("pop", [SKIPPED, b"-MOVED 1 node:2\r\n"])
def test_a_run_that_is_skipped_is_taken_again(pop: bytes) -> None:
    scene = Pipelined(f"BLPOP {HERE} 0|GET {HERE}|DEL {HERE}")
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
    scene = Pipelined(f"BLPOP {HERE} 0|DEL {HERE}")
    assert len(scene.sent()) == 3
    scene.backend.withdraw_after(1)
    scene.backend.feed(SKIPPED)

    assert scene.runs_alone("blpop")
    assert scene.client.to_resend() == []

    scene.client.finish(b"+job\r\n")
    assert scene.client.feed(b"") == b"+job\r\n"
    assert scene.sent() == [f"DEL {HERE}"]


def test_a_run_that_was_not_sent_is_taken_again() -> None:
    scene = Pipelined(f"BLPOP {HERE} 0|DEL {HERE}")
    scene.backend.fail()
    assert scene.runs_alone("blpop")
    assert scene.nodes.refused == []


def test_a_read_whose_reply_was_dropped_waits_on() -> None:
    scene = Pipelined(f"XREAD BLOCK 0 STREAMS {HERE} 0|GET {HERE}")
    scene.backend.feed(UNCONFIRMED * 2 + OK)
    assert scene.runs_alone("xread")


@pytest.mark.parametrize("ahead", ["", f"BLPOP {HERE} 0|"])
@pytest.mark.parametrize("write", [f"SET {HERE} 1", f"BLPOP {HERE} 0"])
def test_no_write_follows_a_blocking_read_in_its_run(ahead: str, write: str) -> None:
    """The read could not go on waiting after a broken connection."""
    scene = Pipelined(f"{ahead}XREAD BLOCK 0 STREAMS {HERE} 0|GET {HERE}|{write}")
    assert scene.sent()[-3:] == [f"ROUTER-TRY XREAD BLOCK 0 STREAMS {HERE} 0", f"GET {HERE}", "ROUTER-TRY"]
