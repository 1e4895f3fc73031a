"""A small cache on redis-py: JSON values, TTLs, stampede protection and statistics.

    cache = Cache(connect())
    cache.set("user:1", {"name": "Ada"}, ttl=60)
    cache.get("user:1")

    @cache.computed("report", fresh_s=60, stale_s=600, tags=lambda year: [f"year:{year}"])
    def report(year):  # only one caller at a time computes it
        ...

    cache.invalidate("year:2026")  # removes every value with this tag

Copy this file into your program: it only needs redis-py. A Cache is thread-safe. Everything except tags also
works with plain Redis.
"""

from __future__ import annotations

import functools
import inspect
import json
import os
import random
import secrets
import threading
import time
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from redis import Redis
from redis.cluster import RedisCluster
from redis.exceptions import (
    AuthenticationError,
    AuthorizationError,
    ClusterError,
    ConnectionError,
    OutOfMemoryError,
    ReadOnlyError,
    RedisClusterException,
    ResponseError,
    TimeoutError,
    TryAgainError,
)

type Client = "Redis | RedisCluster"

FAILING_OVER = (ClusterError, ReadOnlyError, TryAgainError)
UNAVAILABLE = (*FAILING_OVER, ConnectionError, TimeoutError, OutOfMemoryError, RedisClusterException)
MISSING: Any = object()
# For plain Redis: store a value, or release the lock, only if the caller still holds the lock.
STORE = """if redis.call('GET', KEYS[2]) ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])
return redis.call('DEL', KEYS[2])"""
RELEASE = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0"
COMPRESSED = b"x"  # the first byte of zlib data; JSON never starts with it


def connect(url: str = "", **options: Any) -> Client:
    """Returns a client for the cluster or single server at `url`.

    Args:
        url: defaults to REDIS_URL, then to redis://127.0.0.1:6379.
        options: passed to redis-py. The socket timeouts default to one second.
    """
    url = url or os.environ.get("REDIS_URL", "redis://127.0.0.1:6379")
    options = {"socket_timeout": 1.0, "socket_connect_timeout": 1.0, **options}
    with Redis.from_url(url, **options) as first:
        in_cluster = first.info("cluster").get("cluster_enabled")
    return RedisCluster.from_url(url, **options) if in_cluster else Redis.from_url(url, **options)


class Stats:
    """Hits, misses, errors and latency, as measured by this process."""

    def __init__(self) -> None:
        self.hits = self.misses = self.errors = 0
        self._latencies: Counter[int] = Counter()  # power-of-two buckets of microseconds
        self._lock = threading.Lock()

    def count(self, name: str) -> None:
        with self._lock:
            setattr(self, name, getattr(self, name) + 1)

    @contextmanager
    def timed(self) -> Iterator[None]:
        began_ns = time.perf_counter_ns()
        try:
            yield
        finally:
            taken_us = (time.perf_counter_ns() - began_ns) // 1_000
            with self._lock:
                self._latencies[taken_us.bit_length()] += 1

    @property
    def hit_ratio(self) -> float:
        """0 to 1; 0 before anything was read."""
        return self.hits / max(1, self.hits + self.misses)

    def latency_ms(self, percent: float) -> float:
        """Returns a latency percentile (0 to 100), overestimated by at most a factor of two."""
        wanted = sum(self._latencies.values()) * percent / 100
        for bits, count in sorted(self._latencies.items()):
            wanted -= count
            if wanted <= 0:
                return (1 << bits) / 1_000
        return 0.0

    def __str__(self) -> str:
        return (
            f"{self.hits + self.misses:,} reads, hit ratio {self.hit_ratio:.1%}, {self.errors} errors, "
            f"p99 {self.latency_ms(99):.2f} ms"
        )


class Cache:
    """A cache of JSON-serializable values.

    While the server is unreachable or full, failed reads count as misses and failed writes do nothing, so the
    application keeps working. `stats.errors` counts both. `delete` still raises, because the old value would
    stay until it expires.

    Args:
        client: from `connect`, or any other redis-py client.
        compress_from_bytes: values of at least this size are compressed; None disables compression.
        strict: raise these errors instead. Use it for data that exists nowhere else, such as sessions.
    """

    def __init__(
        self, client: Client, *, compress_from_bytes: int | None = None, strict: bool = False
    ) -> None:
        self.client = client
        self.stats = Stats()
        self._compress_from_bytes = compress_from_bytes
        self._strict = strict
        self._has_leases = True  # until the server rejects the LEASE option

    def get(self, key: str, default: Any = None) -> Any:
        """The value, or `default` when there is none."""
        data = self._try(lambda: self.client.get(key))
        value = MISSING if data is MISSING else self._decode(data)
        self.stats.count("misses" if value is MISSING else "hits")
        return default if value is MISSING else value

    def set(
        self,
        key: str,
        value: Any,
        *,
        ttl: float | None = None,
        nx: bool = False,
        xx: bool = False,
        tags: Sequence[str] = (),
    ) -> bool:
        """Stores a value and returns whether it was stored.

        Args:
            ttl: seconds, at least 0.001; None for no expiry.
            nx: store only if the key does not exist.
            xx: store only if the key exists.
            tags: for `invalidate`.
        """
        options: list[Any] = [] if ttl is None else ["PX", _ms(ttl)]
        options += ["NX"] * nx + ["XX"] * xx
        return self._set(key, self._encode(value), options, tags)

    def _set(self, key: str, data: bytes, options: Sequence[Any], tags: Sequence[str]) -> bool:
        words = [*options, *(["TAGS", len(tags), *tags] if tags else [])]
        done = self._try(lambda: self.client.execute_command("SET", key, data, *words))
        return done is not MISSING and bool(done)

    def invalidate(self, *tags: str, stale: bool = False) -> None:
        """Removes every value with one of these tags, or marks it stale so that `computed` refreshes it.

        Raises:
            redis.RedisError: some values may remain; call it again.
        """
        where = {"target_nodes": RedisCluster.RANDOM} if isinstance(self.client, RedisCluster) else {}
        with self.stats.timed():
            self.client.execute_command("INVALIDATE", "STALE" if stale else "GONE", *tags, **where)

    def delete(self, key: str) -> bool:
        """Deletes a key and returns whether it existed.

        Raises:
            redis.RedisError: the key may still exist.
        """
        with self.stats.timed():
            return bool(self.client.delete(key))

    def exists(self, key: str) -> bool:
        found = self._try(lambda: self.client.exists(key))
        return found is not MISSING and bool(found)

    def computed(
        self,
        name: str,
        *,
        fresh_s: float,
        stale_s: float = 0.0,
        lease_s: float = 10.0,
        tags: Callable[..., Sequence[str]] | None = None,
    ) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
        """Caches a function's results by its arguments. Only one caller at a time computes a result.

        A result is fresh for `fresh_s`. After that the first caller recomputes it, and for another `stale_s`
        the others get the stale value at once. If there is no stale value, they wait.

        The decorated function has a `forget` method with the same arguments. Call it after the source has
        changed. It also prevents a computation in progress from caching its result.

        Args:
            name: the key prefix; unique for each function.
            lease_s: if a computation takes longer, its result is not cached and the next caller tries.
            tags: maps the function's arguments to the tags of its result.
        """
        fresh_ms, stale_ms, lease_ms = _ms(fresh_s), round(stale_s * 1000), _ms(lease_s)

        def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
            signature = inspect.signature(function)

            def key_of(*args: Any, **named: Any) -> str:
                bound = signature.bind(*args, **named)
                bound.apply_defaults()
                arguments = json.dumps(bound.arguments, separators=(",", ":"))[1:-1]
                # Escape braces, so that only `name` can contain a hash tag.
                return f"{name}:" + arguments.replace("{", "\\u007b").replace("}", "\\u007d")

            @functools.wraps(function)
            def wrapper(*args: Any, **named: Any) -> Any:
                key, pause_s = key_of(*args, **named), 0.005
                while True:
                    answer = self._try(lambda: self._lease(key, stale_ms, lease_ms))
                    if answer is MISSING:  # the cache is unavailable
                        self.stats.count("misses")
                        return function(*args, **named)
                    value, lease = self._decode(answer[0]), answer[1]
                    if lease is not None:  # this caller computes
                        break
                    if value is MISSING and answer[0] is not None:  # undecodable: force a recomputation
                        self._try(lambda: self.client.delete(key))
                    if value is not MISSING:
                        self.stats.count("hits")
                        return value
                    time.sleep(pause_s * random.uniform(0.5, 1))
                    pause_s = min(0.1, pause_s * 2)
                self.stats.count("misses")
                try:
                    value = function(*args, **named)
                    data, its_tags = self._encode(value), tags(*args, **named) if tags else ()
                except BaseException:  # let the next caller try at once
                    self._try(lambda: self._release(key, lease))
                    raise
                if self._has_leases:
                    self._set(key, data, ["PX", fresh_ms, "STALE", stale_ms, "LEASE", lease], its_tags)
                else:
                    words = (key, _lock(key), lease, data, fresh_ms + stale_ms)
                    self._try(lambda: self.client.eval(STORE, 2, *words))
                return value

            def forget(*args: Any, **named: Any) -> None:
                with self.stats.timed():
                    key = key_of(*args, **named)
                    self.client.delete(key, _lock(key))

            wrapper.forget = forget  # type: ignore[attr-defined]
            return wrapper

        return decorate

    def _lease(self, key: str, stale_ms: int, lease_ms: int) -> tuple[Any, Any]:
        """Returns the cached data and a lease, which is None if the data is fresh or being computed."""
        if self._has_leases:
            try:
                data, _, lease = self.client.execute_command("GETEX", key, "LEASE", lease_ms)
            except ResponseError as error:
                if not str(error).lower().startswith(("syntax error", "unknown command")):
                    raise
                self._has_leases = False
            else:
                return data, lease
        # The value is fresh while its TTL exceeds the stale period.
        data = self.client.get(key)
        if data is not None and self.client.pttl(key) > stale_ms:
            return data, None
        lease = secrets.token_hex(8)
        if not self.client.set(_lock(key), lease, nx=True, px=lease_ms):
            return data, None
        if self.client.pttl(key) > stale_ms:  # another caller has just stored it
            self._release(key, lease)
            return self.client.get(key), None
        return data, lease

    def _release(self, key: str, lease: Any) -> None:
        if self._has_leases:
            self.client.execute_command("GETEX", key, "RELEASE", lease)
        else:
            self.client.eval(RELEASE, 1, _lock(key), lease)

    def _try(self, ask: Callable[[], Any]) -> Any:
        """Returns the reply, or MISSING if the cache is unavailable."""
        try:
            with self.stats.timed():
                return ask()
        except AuthenticationError, AuthorizationError:
            raise  # a configuration error must not look like a miss
        except UNAVAILABLE:
            self.stats.count("errors")
            if self._strict:
                raise
            return MISSING

    def _encode(self, value: Any) -> bytes:
        data = json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()
        if self._compress_from_bytes is not None and len(data) >= self._compress_from_bytes:
            return zlib.compress(data, 1)
        return data

    def _decode(self, data: bytes | str | None) -> Any:
        """Returns the value, or MISSING if there is none or it cannot be decoded."""
        if data is None:
            return MISSING
        try:
            if isinstance(data, bytes) and data[:1] == COMPRESSED:
                data = zlib.decompress(data)
            return json.loads(data)
        except ValueError, zlib.error:
            self.stats.count("errors")
            return MISSING


def _ms(seconds: float) -> int:
    """Converts a TTL to milliseconds.

    Raises:
        ValueError: less than a millisecond.
    """
    if seconds < 0.001:
        raise ValueError(f"{seconds} s: a TTL must be at least one millisecond")
    return round(seconds * 1000)


def _lock(key: str) -> str:
    """Returns the name of a key's lock, which is in the same slot as the key."""
    return f"{key}:lock" if "{" in key else f"{{{key}}}:lock"
