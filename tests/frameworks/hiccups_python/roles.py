"""redis-py with its default settings. See lost_machine/roles.py."""

import os
import sys
import threading
import time

import redis

PAUSE_S = 0.2
BLOCK_S = 2


def say(key, role, made_ms):
    os.write(1, f"{key} {role} {int(made_ms)}\n".encode())


def produce(client, key):
    now_ms = time.time_ns() // 1_000_000
    client.rpush(key, now_ms)
    client.publish(key, now_ms)
    say(key, "producer", now_ms)


def work(client, key):
    while True:
        if job := client.blpop(key, BLOCK_S):
            say(key, "worker", job[1])


def listen(client, key):
    with client.pubsub(ignore_subscribe_messages=True) as channel:
        channel.subscribe(key)
        for message in channel.listen():
            say(key, "subscriber", message["data"])


def repeat(role, key, mode, addresses):
    seeds = [(host, int(port)) for host, port in (each.split(":") for each in addresses.split(","))]
    client = redis.Sentinel(seeds).master_for("mymaster") if mode == "sentinel" else redis.Redis(*seeds[0])
    while True:
        try:
            role(client, key)
        except redis.RedisError as error:
            print(key, role.__name__, error, file=sys.stderr)
        time.sleep(PAUSE_S)


if __name__ == "__main__":
    for at in range(1, len(sys.argv), 3):
        for each in (produce, work, listen):
            threading.Thread(target=repeat, args=(each, *sys.argv[at : at + 3])).start()
