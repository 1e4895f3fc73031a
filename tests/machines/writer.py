"""The client of the recipes' tests. The password is in REDISCLI_AUTH.

    writer.py write|fill|check KEYS CA-FILE ROUTER...

`write` writes until its input ends, and prints the acknowledged writes that are gone. `fill` sets KEYS
keys, and `check` fails unless all are there. Without a CA's file the client uses no TLS. A router is
HOST[:PORT], and port 26379 is a Sentinel port.
"""

import os
import sys
from urllib.parse import urlsplit

from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisClusterException, RedisError
from redis.sentinel import Sentinel

from bench.harness.writer import Writer
from chaos.checkers.losses import missing_writes


def connect():
    ca_file, *routers = sys.argv[3:]
    places = [(url.hostname, url.port or 6379) for url in (urlsplit(f"//{each}") for each in routers)]
    options = {"socket_timeout": 5, "password": os.environ.get("REDISCLI_AUTH")}
    tls = {"ssl": True, "ssl_ca_certs": ca_file} if ca_file else {}
    if places[0][1] == 26379:
        return Sentinel(places, sentinel_kwargs=tls).master_for("mymaster", **options, **tls)
    return RedisCluster(startup_nodes=[ClusterNode(*each) for each in places], **options, **tls)


def entry(number):
    return b"written:%d" % number, b"%d" % number


def write():
    with (
        connect() as cache,
        Writer(
            lambda number: cache.set(*entry(number)),
            every_s=0.05, survives=(RedisError, RedisClusterException), repeats=False, entry=entry,
        ) as writer,
    ):  # fmt: skip
        print("writing", flush=True)
        sys.stdin.read()
    written = list(writer.history.acknowledged())
    with connect() as cache:
        losses = missing_writes(written, {each.key: cache.get(each.key) for each in written})
    lost = [each.write.number for each in losses]
    print(f"{len(written)} writes, {len(writer.errors)} errors, lost: {lost}")


def fill_or_check(*, fills):
    values = {f"key:{number}": b"%01000d" % number for number in range(int(sys.argv[2]))}
    with connect() as cache, cache.pipeline(transaction=False) as batch:
        for key, value in values.items():
            batch.execute_command(*(("SET", key, value) if fills else ("GET", key)))
        replies = batch.execute()
    wrong = sum(reply not in (True, value) for reply, value in zip(replies, values.values(), strict=True))
    assert not wrong, f"{wrong} keys are missing or differ"


if __name__ == "__main__":
    if sys.argv[1] == "write":
        write()
    else:
        fill_or_check(fills=sys.argv[1] == "fill")
