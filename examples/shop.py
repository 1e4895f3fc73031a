"""The tutorial's web shop: it caches pages in database 1, and queues orders in database 0.

    python examples/shop.py                  # serves until Ctrl-C
    python examples/shop.py --visit 10000    # in another terminal: plays the customers

It uses a plain client, as for a single Redis. docs/start/tutorial.md starts a cluster for it.
"""

import argparse
import os
import random
import threading
import time
import uuid
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis

PRODUCTS = 20_000
PAGE_BYTES = 15_000
VISITS_PER_ORDER = 50

url = os.environ.get("REDIS_URL", "redis://127.0.0.1:6379")
queue = redis.Redis.from_url(f"{url}/0")
cache = redis.Redis.from_url(f"{url}/1")


def product_page(name: str) -> tuple[bytes, bool]:
    """The page, and whether it came from the cache."""
    page = cache.get(f"page:{name}")
    if isinstance(page, bytes):
        return page, True
    page = f"Product {name}, rendered at {time.strftime('%X')}".ljust(PAGE_BYTES).encode()
    cache.set(f"page:{name}", page, ex=3600)
    return page, False


def place_order() -> None:
    order = uuid.uuid4().hex
    with queue.pipeline() as transaction:
        transaction.sadd("placed", order)
        transaction.rpush("orders", order)
        transaction.execute()


def ship_orders() -> None:
    """An order stays in `packing` until it is shipped, so a broken connection loses none."""
    while True:
        try:
            order = queue.lindex("packing", 0) or queue.blmove("orders", "packing", 1)
            if isinstance(order, bytes):
                with queue.pipeline() as transaction:
                    transaction.sadd("shipped", order)
                    transaction.lpop("packing")
                    transaction.execute()
        except redis.RedisError as error:
            print(f"the worker retries: {error}", flush=True)
            time.sleep(1)


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path.startswith("/products/"):
            self.reply(*product_page(self.path.removeprefix("/products/")))
        else:
            self.reply(f"Orders: {queue.scard('placed')} placed, {queue.scard('shipped')} shipped.".encode())

    def do_POST(self) -> None:
        place_order()
        self.reply(b"Thank you.")

    def reply(self, body: bytes, cached: bool = False) -> None:
        self.send_response_only(HTTPStatus.OK)
        self.send_header("Content-Type", "text/plain")
        self.send_header("X-Cache", "hit" if cached else "miss")
        self.end_headers()
        self.wfile.write(body)


def request(port: int, method: str, path: str) -> tuple[str, bool]:
    with closing(HTTPConnection("127.0.0.1", port)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        return response.read().decode(), response.getheader("X-Cache") == "hit"


def visit(port: int, count: int) -> None:
    """A few products are popular, and most are not."""
    ranks = range(1, PRODUCTS + 1)
    hits = 0
    for number, product in enumerate(random.choices(ranks, [rank**-0.8 for rank in ranks], k=count)):
        hits += request(port, "GET", f"/products/{product}")[1]
        if number % VISITS_PER_ORDER == 0:
            request(port, "POST", "/orders")
    print(f"{count:,} pages, {hits / count:.0%} from the cache. {request(port, 'GET', '/')[0]}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--port", type=int, default=8000, help="the shop's port (%(default)s)")
    parser.add_argument("--visit", type=int, metavar="N", help="request N pages from a running shop")
    options = parser.parse_args()
    try:
        if options.visit:
            visit(options.port, options.visit)
            return
        cache.ping()
        threading.Thread(target=ship_orders, daemon=True).start()
        with ThreadingHTTPServer(("127.0.0.1", options.port), Shop) as server, suppress(KeyboardInterrupt):
            print(f"The shop is open: http://127.0.0.1:{options.port}/products/7", flush=True)
            server.serve_forever()
    except redis.RedisError as error:
        raise SystemExit(f"{error} Start the cluster first, or set REDIS_URL to its proxy port.") from None
    except OSError as error:
        raise SystemExit(f"port {options.port}: {error}") from None


if __name__ == "__main__":
    main()
