"""Which WATCH joins its pipeline, and what the node gets for it."""

import pytest

from tests.support.proxy_nodes import Pipelined, keys_of_all

OK = b"+OK\r\n"
HERE, THERE, _ = (key.decode() for key in keys_of_all())
TRANSACTION = f"MULTI|INCR {HERE}|EXEC"


def test_runs_go_to_their_nodes_without_waiting_for_each_other() -> None:
    runs = [f"WATCH {key}|GET {key}|MULTI|INCR {key}|EXEC" for key in (HERE, THERE, HERE)]
    scene = Pipelined("|".join(runs))
    here, there = (f"ROUTER-TRY {run}|ROUTER-TRY".split("|") for run in runs[:2])
    assert (scene.sent(), scene.sent(1)) == (here * 2, there)

    replies = OK + b"$-1\r\n" + OK + b"+QUEUED\r\n*1\r\n:1\r\n"
    scene.backend.feed((replies + OK) * 2)
    scene.nodes.backends[1].feed(replies + OK)
    assert scene.client.feed(b"") == replies * 3
    assert scene.client.command_count == 15


@pytest.mark.parametrize("end", ["UNWATCH", f"MULTI|INCR {HERE}|DISCARD"])
def test_a_watch_that_is_dropped_reaches_no_node(end: str) -> None:
    scene = Pipelined(f"GET {HERE}|WATCH {HERE}|GET {HERE}|{end}")
    assert scene.sent() == [f"GET {HERE}"] * 2

    scene.backend.feed(b"+a\r\n+b\r\n")
    assert scene.client.feed(b"").startswith(b"+a\r\n" + OK + b"+b\r\n" + OK)


@pytest.mark.parametrize(
    "rest",
    [
        f"GET {HERE}",
        f"MULTI|INCR {HERE}",
        f"GET {THERE}|{TRANSACTION}",
        f"MULTI|INCR {THERE}|EXEC",
        f"BLPOP {HERE} 0|{TRANSACTION}",
        f"SELECT 1|{TRANSACTION}",
        f"DISCARD|{TRANSACTION}",
        f"MULTI|UNWATCH|INCR {HERE}|EXEC",
        f"MULTI|WATCH {HERE}|INCR {HERE}|EXEC",
        f"MULTI|EVAL return 1 {HERE}|EXEC",
        "MULTI|INCR|EXEC",
        "UNWATCH now",
        f"GET {HERE}|" * 200 + TRANSACTION,
    ],
)
def test_any_other_watch_runs_alone(rest: str) -> None:
    scene = Pipelined(f"WATCH {HERE}|{rest}")
    assert scene.sent() == []
    assert scene.nodes.aside[0] == ("watch", [b"WATCH", HERE.encode()])


def test_a_node_of_an_older_release_gets_no_run() -> None:
    scene = Pipelined(f"WATCH {HERE}|{TRANSACTION}", tries=False)
    assert scene.sent() == []
    assert scene.runs_alone("watch")
