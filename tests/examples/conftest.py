"""What the examples run against: a stand-alone node, and a cluster behind its router; SQLite, and PostgreSQL.

Of PostgreSQL one case runs always, where it is installed; all with `make test ARGS="-m postgresql"`.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
sys.path.insert(0, str(EXAMPLES))  # they import each other as neighbours, wherever they were copied to

from cache import Client, connect  # noqa: E402
from database import Database  # noqa: E402

from tests.examples.postgresql import running_postgresql  # noqa: E402
from tests.frameworks.servers import serving  # noqa: E402

ALWAYS = "test_write_through_keeps_the_newest_version[single-postgresql]"


@pytest.fixture(scope="module", params=["single", "cluster"])
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    with serving(request.param) as port:
        yield f"redis://127.0.0.1:{port}"


@pytest.fixture
def client(url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """An empty server, which is also the one that `connect()` finds."""
    monkeypatch.setenv("REDIS_URL", url)
    with connect(socket_timeout=30) as client:  # a busy machine is no reason to miss
        client.flushall()
        yield client


@pytest.fixture(scope="session")
def postgresql() -> Iterator[str]:
    """Its URL."""
    with running_postgresql() as url:
        yield url


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.postgresql)])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """An empty database, as examples/database.py names it."""
    if request.param == "sqlite":
        return str(tmp_path / "database")
    url = request.getfixturevalue("postgresql")
    with closing(Database(url)) as database:
        database.execute("DROP SCHEMA public CASCADE")
        database.execute("CREATE SCHEMA public")
    return url


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if "postgresql" in config.option.markexpr:
        return
    left_out = [item for item in items if item.get_closest_marker("postgresql") and item.name != ALWAYS]
    if left_out:
        items[:] = [item for item in items if item not in left_out]
        config.hook.pytest_deselected(items=left_out)
