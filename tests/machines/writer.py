"""A client that writes and reads back until its input ends. It prints the acknowledged writes that are gone.

Arguments: the CA's file, and the addresses of routers. The password is in REDISCLI_AUTH.
"""

import itertools
import os
import select
import sys

from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisClusterException, RedisError


def connect():
    return RedisCluster(
        startup_nodes=[ClusterNode(host, 6379) for host in sys.argv[2:]], socket_timeout=5,
        ssl=True, ssl_ca_certs=sys.argv[1], password=os.environ["REDISCLI_AUTH"],
    )  # fmt: skip


def main():
    written, errors = [], 0
    with connect() as cache:
        print("writing", flush=True)
        for number in itertools.count():
            if select.select([sys.stdin], [], [], 0.05)[0]:
                break
            try:
                cache.set(f"written:{number}", number)
                written.append(number)
            except (RedisError, RedisClusterException):
                errors += 1
    with connect() as cache:
        lost = [number for number in written if cache.get(f"written:{number}") != b"%d" % number]
    print(f"{len(written)} writes, {errors} errors, lost: {lost}")


if __name__ == "__main__":
    main()
