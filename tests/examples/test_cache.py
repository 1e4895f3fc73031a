"""The small cache that all examples use."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import one_computes
import pytest
from cache import Cache, Client, connect
from hypothesis import given
from hypothesis import strategies as st
from redis import Redis
from redis.exceptions import ConnectionError

from client.ports import free_port
from tests.frameworks.servers import serving
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
)


@given(JSON, st.sampled_from([None, 0, 20]))
def test_what_is_kept_comes_back(value: object, compress_from_bytes: int | None) -> None:
    with Redis() as unused:  # it connects with its first command
        cache = Cache(unused, compress_from_bytes=compress_from_bytes)
        assert cache._decode(cache._encode(value)) == value


def test_values_live_as_long_as_they_should(client: Client) -> None:
    cache = Cache(client, compress_from_bytes=100)
    assert cache.get("key", "nothing") == "nothing"
    assert cache.set("key", {"text": "ä" * 1_000}, ttl=60)
    assert client.strlen("key") < 100
    assert 59_000 < client.pttl("key") <= 60_000
    assert cache.get("key") == {"text": "ä" * 1_000}
    assert not cache.set("key", 1, nx=True)
    assert not cache.set("other", 1, xx=True)
    assert cache.set("key", None, ttl=60)
    assert cache.get("key", "nothing") is None  # that there is nothing can be known, too
    assert cache.set("key", None, ttl=0.05)
    wait_until(lambda: not cache.exists("key"))
    assert cache.set("key", 1)
    assert client.ttl("key") == -1
    assert (cache.delete("key"), cache.delete("key")) == (True, False)
    with pytest.raises(ValueError, match="at least one millisecond"):
        cache.set("key", 1, ttl=0)


def test_figures_are_counted(client: Client) -> None:
    cache = Cache(client)
    cache.set("key", 1)
    for key in ("key", "key", "key", "other"):
        cache.get(key)
    client.set("key", "not JSON")
    assert cache.get("key") is None
    stats = cache.stats
    assert (stats.hits, stats.misses, stats.errors, stats.hit_ratio) == (3, 2, 1, 0.6)
    assert 0 < stats.latency_ms(50) <= stats.latency_ms(99)
    assert "5 reads, hit ratio 60.0%, 1 errors" in str(stats)


def test_an_application_outlives_its_cache() -> None:
    with Redis(port=free_port(), retry=None, socket_timeout=1) as nobody:
        cache = Cache(nobody)
        assert cache.get("key", "nothing") == "nothing"
        assert not cache.set("key", 1)
        assert not cache.exists("key")
        assert cache.computed("double", fresh_s=1)(lambda number: 2 * number)(4) == 8
        assert cache.stats.errors == 4
        with pytest.raises(ConnectionError):
            cache.delete("key")
        with pytest.raises(ConnectionError):
            Cache(nobody, strict=True).get("key")


# -- one who computes


class Source:
    """Counts how often it is asked, and answers when it is let."""

    def __init__(self) -> None:
        self.asked = 0
        self.open = threading.Event()
        self.open.set()
        self.value = "first"

    def read(self, _name: str = "") -> str:
        value = self.value
        self.asked += 1
        assert self.open.wait(20)
        return value


def all_at_once(clients: int, ask: Callable[[], object]) -> list[object]:
    """What each of so many threads was answered, all begun together."""
    ready = threading.Barrier(clients)

    def begin(_number: int) -> object:
        ready.wait(60)
        return ask()

    with ThreadPoolExecutor(clients) as threads:
        return list(threads.map(begin, range(clients)))


def test_one_computes_what_nobody_has(client: Client) -> None:
    source = Source()
    ask = Cache(client).computed("page", fresh_s=60)(source.read)
    assert all_at_once(50, lambda: ask("{a} }{")) == ["first"] * 50
    assert source.asked == 1
    assert ask("{b}") == "first"
    assert source.asked == 2


def test_the_figures_of_patterns_can_be_measured(
    client: Client, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    del client  # `connect()` finds it
    monkeypatch.setattr(one_computes, "FRESH_S", 1)
    one_computes.main(["--clients", "20"])
    assert capsys.readouterr().out.count(": 1 of 20 computed") >= 2


def test_others_get_the_old_value_at_once(client: Client) -> None:
    source = Source()
    ask = Cache(client).computed("page", fresh_s=0.05, stale_s=60)(source.read)
    ask()
    time.sleep(0.06)  # what is kept grows old by time alone
    source.open.clear()
    source.value = "second"
    with ThreadPoolExecutor(1) as threads:
        computing = threads.submit(ask)
        wait_until(lambda: source.asked == 2)
        assert all_at_once(50, ask) == ["first"] * 50
        source.open.set()
        assert computing.result(20) == "second"
    assert source.asked == 2


def test_a_lease_that_is_lost_ends_by_itself(client: Client) -> None:
    source = Source()
    ask = Cache(client).computed("page", fresh_s=60, lease_s=0.1)(source.read)
    source.open.clear()
    with ThreadPoolExecutor(2) as threads:
        lost = threads.submit(ask)
        wait_until(lambda: source.asked == 1)
        source.value = "second"
        next_one = threads.submit(ask)
        wait_until(lambda: source.asked == 2)
        source.open.set()
        assert (lost.result(20), next_one.result(20)) == ("first", "second")
    assert source.asked == 2


def test_what_was_read_before_a_change_is_not_kept(client: Client) -> None:
    source = Source()
    ask = Cache(client).computed("page", fresh_s=60)(source.read)
    source.open.clear()
    with ThreadPoolExecutor(1) as threads:
        reader = threads.submit(ask)
        wait_until(lambda: source.asked == 1)
        source.value = "second"
        ask.forget()
        source.open.set()
        assert reader.result(20) == "first"
    assert ask() == "second"


def test_a_tag_ends_what_has_it(client: Client) -> None:
    source = Source()
    cache = Cache(client)
    ask = cache.computed("page", fresh_s=60, stale_s=60, tags=lambda name: [f"of:{name}", "all"])(source.read)
    assert [ask("a"), ask("b"), source.asked] == ["first", "first", 2]
    cache.set("plain", 1, tags=["all"])
    source.value = "second"
    cache.invalidate("of:a")
    assert [ask("a"), ask("b"), source.asked] == ["second", "first", 3]
    cache.invalidate("all", stale=True)
    assert [ask("a"), ask("b"), source.asked] == ["second", "second", 5]
    assert cache.get("plain") == 1
    cache.invalidate("all")
    assert cache.get("plain") is None


def test_after_an_error_the_next_one_computes(client: Client) -> None:
    calls = []

    @Cache(client).computed("page", fresh_s=60)
    def page() -> str:
        calls.append(1)
        if len(calls) == 1:
            raise ZeroDivisionError
        return "made"

    with pytest.raises(ZeroDivisionError):
        page()
    assert page() == page() == "made"
    assert len(calls) == 2


def test_what_is_no_value_of_ours_is_replaced(client: Client) -> None:
    ask = Cache(client).computed("page", fresh_s=60)(Source().read)
    ask()
    (key,) = client.scan_iter("*page*")
    client.set(key, "not JSON", ex=600)
    assert ask() == "first"


def test_connect_finds_what_the_environment_says(client: Client, url: str) -> None:
    client.set("key", "value")
    with connect() as found, connect(url) as reported:
        assert type(found) is type(reported) is type(client)
        assert found.get("key") == reported.get("key") == b"value"


@pytest.fixture(scope="module")
def plain_redis() -> Iterator[Client]:
    with serving("peer") as port, Redis(port=port, socket_timeout=30) as client:
        yield client


@pytest.mark.parametrize(
    "holds",
    [
        test_one_computes_what_nobody_has,
        test_others_get_the_old_value_at_once,
        test_a_lease_that_is_lost_ends_by_itself,
        test_what_was_read_before_a_change_is_not_kept,
        test_after_an_error_the_next_one_computes,
    ],
)
def test_a_plain_redis_will_do(plain_redis: Client, holds: Callable[[Client], None]) -> None:
    plain_redis.flushall()
    holds(plain_redis)


def test_a_primary_that_has_become_a_replica_counts_as_unavailable() -> None:
    with serving("single") as port, connect(f"redis://127.0.0.1:{port}", socket_timeout=30) as client:
        client.replicaof("127.0.0.1", port)
        cache = Cache(client)
        assert not cache.set("key", 1)
        assert cache.computed("answer", fresh_s=1)(lambda: 42)() == 42
