"""boto3 in front of a machine that obeys at once: each request lets the clusters go on by one step."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from queue import SimpleQueue
from typing import Any

import boto3
import redis
import trio
from botocore.config import Config
from redis.backoff import NoBackoff
from redis.retry import Retry

from manage.cli import SERVICES
from manage.wire.dispatcher import Dispatcher
from manage.wire.model import AwsService, Values
from manage.wire.pages import API_LIMITS
from node.network.http_server import serve
from tests.manage.local import KEY, SECRET, START_S
from tests.manage.world import Driver

_SERVICES = {name: AwsService(name) for name in SERVICES}


@contextmanager
def served(driver: Driver) -> Iterator[Any]:
    """Makes clients of services: `client("elasticache")`."""
    ready: SimpleQueue[tuple[int, trio.lowlevel.TrioToken, trio.CancelScope]] = SimpleQueue()

    async def perform(service: str, operation: str, arguments: Values, region: str) -> Values | None:
        result = driver.call(operation, _SERVICES[service], region, **arguments)
        driver.step()
        return result

    async def run() -> None:
        with trio.CancelScope() as scope:
            (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
            ready.put((listener.socket.getsockname()[1], trio.lowlevel.current_trio_token(), scope))
            dispatcher = Dispatcher(
                list(_SERVICES.values()),
                perform,
                {KEY: SECRET},
                driver.settings.region,
                driver.settings.other_regions,
            )
            await serve(dispatcher.answer, [listener], API_LIMITS)

    thread = threading.Thread(target=trio.run, args=(run,))
    thread.start()
    port, token, scope = ready.get(timeout=START_S)

    def client(service: str, region: str = "local") -> Any:
        return boto3.client(
            service,
            endpoint_url=f"http://127.0.0.1:{port}",
            region_name=region,
            aws_access_key_id=KEY,
            aws_secret_access_key=SECRET,
            config=Config(retries={"max_attempts": 0}, read_timeout=START_S),
        )

    try:
        yield client
    finally:
        token.run_sync_soon(scope.cancel)
        thread.join(START_S)


TYPE = "cache.t4g.micro"
TOKEN = "ExampleToken1234!"


def at(endpoint: dict[str, Any], **more: Any) -> redis.Redis:
    once = Retry(NoBackoff(), 0)  # who is refused once is refused
    return redis.Redis(endpoint["Address"], endpoint["Port"], socket_timeout=30, retry=once, **more)
