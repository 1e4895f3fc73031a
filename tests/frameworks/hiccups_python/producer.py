"""redis-py with its default settings, and a thread for each list. See chaos/hiccups/library.py."""

import itertools
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import redis
from redis.cluster import ClusterNode

EVERY_S = 0.1


def say(*words):
    os.write(1, " ".join(map(str, words)).replace("\n", " ").encode() + b"\n")


def fill(client, shard, key, stopped):
    for number in itertools.count():
        say("begin", shard, number)
        try:
            client.rpush(key, number)
        except redis.TimeoutError as error:
            say("timeout", shard, number, error)
        except redis.ConnectionError as error:
            say("closed", shard, number, error)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            say("error", shard, number, error)
        else:
            say("ok", shard, number)
        if stopped.wait(EVERY_S):
            return


def main(mode, addresses, *keys):
    seeds = [(host, int(port)) for host, port in (each.split(":") for each in addresses.split(","))]
    if mode == "cluster":
        client = redis.RedisCluster(startup_nodes=[ClusterNode(*seed) for seed in seeds])
    else:
        client = redis.Redis(*seeds[0])

    stopped = threading.Event()
    with ThreadPoolExecutor(len(keys)) as pool:
        fillers = [pool.submit(fill, client, shard, key, stopped) for shard, key in enumerate(keys)]
        sys.stdin.read()
        stopped.set()
    for filler in fillers:
        filler.result()


if __name__ == "__main__":
    main(*sys.argv[1:])
