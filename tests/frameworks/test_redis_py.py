"""The light case of `make frameworks`: what frameworks stand on, with redis-py alone."""

from collections.abc import Iterator

import pytest
from redis import Redis
from redis.cluster import RedisCluster

from tests.frameworks.python.redis_py import JOBS
from tests.frameworks.servers import empty, serving

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(
    scope="module", params=["single", "cluster", pytest.param("full-cluster", marks=pytest.mark.long)]
)
def place(request: pytest.FixtureRequest) -> Iterator[tuple[str, int]]:
    with serving(request.param) as port:
        yield request.param, port


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("job", JOBS)
def test_what_frameworks_stand_on(place: tuple[str, int], job, protocol: int) -> None:
    mode, port = place
    kind = RedisCluster if mode.endswith("cluster") else Redis
    empty(mode, port)
    with kind(host="127.0.0.1", port=port, protocol=protocol) as client:
        job(client)
