"""redis-py for ../keyless.py."""

import os
import sys

from redis import Redis
from redis.cluster import RedisCluster

CLUSTER = os.environ["REDIS_MODE"] == "cluster"
EVERYWHERE = {"target_nodes": RedisCluster.PRIMARIES} if CLUSTER else {}  # or it asks only one node


class Calls:
    client = listener = None

    def connect(self):
        if self.client:
            self.client.close()
        self.client = (RedisCluster if CLUSTER else Redis)("127.0.0.1", int(os.environ["REDIS_PORT"]))

    def listen(self, verb, name):
        if self.listener:
            self.listener.close()
        self.listener = self.client.pubsub()
        is_sharded = CLUSTER and verb == "ssubscribe"
        self.receive = self.listener.get_sharded_message if is_sharded else self.listener.get_message
        getattr(self.listener, verb)(name)
        assert self.receive(timeout=5)["type"] == verb

    def call(self, verb, *words):
        client = self.client
        match verb:
            case "connect":
                return self.connect()
            case "subscribe" | "psubscribe" | "ssubscribe":
                return self.listen(verb, *words)
            case "publish" | "spublish" | "flushdb" | "flushall":
                return getattr(client, verb)(*words)
            case "hear":
                return self.receive(timeout=5)["data"].decode()
            case "load":
                return client.script_load(*words)
            case "evalsha":
                return client.evalsha(words[0], 1, words[1]).decode()
            case "exists":
                return str(client.script_exists(*words)[0]).lower()
            case "unload":
                return client.script_flush()
            case "set":
                return client.set(*words, "x")
            case "scan":
                return b" ".join(client.scan_iter(*words)).decode()
            case "keys":
                return b" ".join(client.keys(*words, **EVERYWHERE)).decode()
            case "dbsize":
                return client.dbsize(**EVERYWHERE)
        raise ValueError(verb)


calls = Calls()
for line in sys.stdin:
    try:
        print(f"+{calls.call(*line.split())}", flush=True)
    except Exception as error:  # noqa: BLE001 (whatever an application would see)
        print(f"-{error!r}", flush=True)
