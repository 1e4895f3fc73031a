"""The queue of a rate limit, on a clock that the test moves."""

from __future__ import annotations

from random import Random

import pytest

from node.engine.requests.rate_limits import serve_limit_queues
from node.engine.requests.session import Session
from node.engine.requests.steps import at_once
from node.monitoring.user_figures import figures_by_user
from tests.support.oracle import Ours
from tests.support.seeds import seeds

OK = b"+OK\r\n"
SET = b"SET k v\r\n"


class Limited:
    def __init__(self, limits: str) -> None:
        self.node, self.now_ms = Ours(), 1_000
        self.advance(0)
        assert self.set(limits) == OK

    def set(self, limits: str) -> bytes:
        return self.client().feed(b'CONFIG SET user-rate-limits "%b"\r\n' % limits.encode())

    def client(self) -> Session:
        session = Session(self.node.engine)
        session.is_metered = True
        return session

    def advance(self, by_ms: int = 10) -> None:
        self.now_ms += by_ms
        self.node.engine.set_clock_ms(self.node.engine.now_ms, self.now_ms)
        serve_limit_queues(self.node.engine)


@pytest.mark.parametrize("seed", seeds(12))
def test_any_crowd_gets_the_limit_and_nobody_starves(seed):
    rng = Random(seed)
    per_s, count = (30, 170, 2_000)[seed % 3], (1, 3, 20, 50)[seed % 4]
    limited = Limited(f"default={per_s}")
    depths = {limited.client(): rng.choice((1, 1, 7, 200)) for _ in range(count)}
    answered, owed = dict.fromkeys(depths, 0), dict.fromkeys(depths, 0)
    for _ in range(400):
        for client in rng.sample(list(depths), count):
            if rng.random() < 0.1:
                client.resume()  # as at the end of any pause
            while True:
                new = 0 if owed[client] else depths[client]
                replies = client.feed(SET * new).count(OK)
                answered[client] += replies
                owed[client] += new - replies
                if owed[client] or count >= 50:  # a crowd's clients take their time
                    break
        limited.advance()
    assert sum(answered.values()) == pytest.approx(4 * per_s, rel=0.03)
    assert min(answered.values()) >= 4 * per_s // count // 2
    assert at_once(figures_by_user(limited.node))["default"].requests == sum(answered.values()) + 1


@pytest.mark.parametrize("depth", [1, 100, 1_000])
def test_a_flood_makes_up_for_stalls_but_not_for_a_rest(depth):
    limited, rng = Limited("default=2000"), Random(depth)
    client, began_ms, sent, answered = limited.client(), limited.now_ms, 0, 0
    for step in range(200):
        limited.advance(150 if step % 10 == 3 else 10)
        answered += client.feed(b"").count(OK)
        while answered == sent and (step % 10 != 2 or rng.random() < 0.5):  # the client may stall too
            sent += depth
            answered += client.feed(SET * depth).count(OK)
    assert answered == pytest.approx(2 * (limited.now_ms - began_ms), rel=0.02)
    for _ in range(200):
        limited.advance()
        client.feed(b"")
    assert client.feed(SET * 1_000).count(OK) == 101


def test_what_is_left_of_a_turn_does_not_outlast_a_lower_limit():
    limited = Limited("default=20000")
    client = limited.client()
    assert client.feed(SET * 1_002) == OK * 1_001
    limited.advance()
    assert client.feed(b"") == OK
    assert limited.set("default=1") == OK
    assert client.feed(SET * 500).count(OK) == 1
    limited.advance(1_000)
    assert client.feed(b"") == OK


def test_a_transaction_runs_whole_and_the_next_request_pays():
    limited = Limited("default=10")
    client = limited.client()
    assert client.feed(b"MULTI\r\n" + SET * 18 + b"EXEC\r\nMULTI\r\n").endswith(b"*18\r\n" + OK * 18)
    limited.advance(1_900)
    assert client.feed(b"") == b""
    limited.advance(100)
    assert client.feed(b"") == OK


def test_a_script_is_one_request():
    client = Limited("default=1").client()
    script = b"""EVAL "for i=1,99 do redis.call('INCR','n') end return redis.call('INCR','n')" 0\r\n"""
    assert client.feed(script * 2) == b":100\r\n"


@pytest.mark.parametrize("limits", ["", "default=100000", "other=1"])
def test_probes_pass_a_queue_and_a_new_limit_reaches_it(limits):
    limited = Limited("default=1")
    client = limited.client()
    assert client.feed(SET * 100) == OK
    assert limited.client().feed(b"PING\r\nSELECT 1\r\nCLIENT SETNAME a\r\n") == b"+PONG\r\n" + OK * 2
    assert limited.client().feed(b"PING\r\n" * 1_000).count(b"PONG") < 100
    assert at_once(figures_by_user(limited.node))["default"].waiting_clients == 2
    assert limited.set(limits) == OK
    limited.advance()
    assert client.feed(b"") == OK * 99


def test_a_limit_awaits_its_user_and_follows_the_login(caplog):
    limited = Limited("a=b:c=1")
    assert "there is no user 'a=b:c'" in caplog.text
    for _ in range(2):
        assert limited.client().feed(b"ACL SETUSER a=b:c on >pw ~* +@all\r\n") == OK
        assert limited.client().feed(SET * 3 + b"AUTH a=b:c pw\r\n" + SET * 3) == OK * 5
        assert b"\nuser_a%3Db%3Ac:connections=0,requests=2," in limited.client().feed(b"INFO users\r\n")
        assert b"user_a" not in limited.client().feed(b"ACL DELUSER a=b:c\r\nINFO users\r\n")


@pytest.mark.parametrize(
    "limits",
    [
        "a",
        "a=",
        "=1",
        "a=0",
        "a=-1",
        "a=1.5",
        "a=2k",
        "a=1,b=2",
        "a=1 a=2",
        "a 1",
        "a=1000000001",
        "grapevine-member=1",
    ],
)
def test_a_malformed_value_changes_nothing(limits):
    limited = Limited("default=7")
    assert limited.set(limits).startswith(b"-ERR CONFIG SET failed")
    assert at_once(figures_by_user(limited.node))["default"].rate_limit == 7
