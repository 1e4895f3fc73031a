"""A line that would hide stored keys, or prevent every failover or write, is named."""

import pytest

from tests.cluster.local import grapevine
from tests.cluster.owned_drop_in import DropIn

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.fixture
def server(tmp_path):
    made = DropIn(tmp_path)
    yield made
    grapevine("down", "--force", "--dir", str(made.home))


def test_fewer_databases(server):
    server.up("databases 32")
    server.ask("SELECT 20|SET a 1")
    assert "databases stays as it was" in server.restart("databases 8")
    assert "databases stays as it was" in server.run("restart", "--config", str(server.conf))
    assert server.ask("SELECT 20|GET a") == "1"

    assert "databases 8 is too low" in server.restart("databases 8", options=("--set", "databases=8"))
    assert "databases 8 is too low" in server.run("status")
    server.run("restart", "--set", "databases=32")
    assert server.ask("SELECT 20|GET a") == "1"


def test_an_old_log_does_not_come_back(server):
    server.up("appendonly yes")
    server.ask("SET a old")
    assert "stays as it was" not in server.restart()
    server.ask("SET a new")
    server.restart("appendonly yes", 'save ""')
    assert any("the snapshot is newer" in each.read_text() for each in server.home.glob("node-*/node.log"))
    assert server.ask("GETSET a newest") == "new"
    assert "is kept as" not in server.restart("appendonly yes", 'save ""')
    assert server.ask("GET a") == "newest"


def test_no_failover_and_no_write(server):
    assert "replica-priority 0" in server.up("slave-priority 0")
    started = server.restart("cluster-replica-no-failover yes", "min-slaves-to-write 2")
    status = grapevine("status", "--dir", str(server.home))
    for text in (started, status.stdout + status.stderr):
        assert "no failover can replace" in text
        assert "min-replicas-to-write 2 prevents every write" in text
