"""`grapevine` commands at a stand-alone node that runs in the place of Redis."""

import json
import sys

import pytest

from client.ports import free_port
from deploy.cli import main
from deploy.commands.table import COMMANDS
from tests.node.persistence.parts import Lasting

pytestmark = pytest.mark.slow

NEEDED_WORDS = {
    "scale": ["--shards", "2"],
    "database": ["spread", "1"],
    "drain": ["127.0.0.1"],
    "remove": ["127.0.0.1"],
}


class InRedissPlace(Lasting):
    @property
    def file(self):
        return self.directory / "redis.conf"

    def command(self):
        return [sys.executable, "-m", "node", str(self.file), "--port", str(self.port), "--hz", "15"]

    def value(self, name):
        return self.call(b"CONFIG", b"GET", name.encode())[1].decode()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = InRedissPlace(tmp_path_factory.mktemp("node"))
    node.file.write_text(f"# ours\ndir {node.directory}\nbind 127.0.0.1\ntimeout 300\n")
    with node.start():
        yield node


@pytest.fixture
def run(node, capsys, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)

    def run(*words):
        status = main([*words, "--port", str(node.port)])
        return status, " ".join("".join(capsys.readouterr()).split())

    return run


def test_status_judges_it(node, run):
    status, output = run("status")
    assert (status, output.startswith("healthy: a stand-alone node")) == (0, True), output

    node.call(b"REPLICAOF", b"127.0.0.1", b"%d" % free_port())
    status, output = run("status")
    node.call(b"REPLICAOF", b"NO", b"ONE")
    assert (status, "no link to its primary" in output) == (1, True), output


def test_config_changes_the_node_and_only_those_lines(node, run):
    before = node.file.read_text()
    node.call(b"CONFIG", b"SET", b"save", b"")

    assert run("config", "set", "timeout=500", "maxmemory-policy=allkeys-lru", "--dry-run")[0] == 0
    assert (node.value("timeout"), node.file.read_text()) == ("300", before)

    assert run("config", "set", "timeout=500", "maxmemory-policy=allkeys-lru")[0] == 0
    assert node.value("timeout") == "500"
    assert set(node.file.read_text().splitlines()) ^ set(before.splitlines()) == {
        *("timeout 300", "timeout 500", "", "# Set while running", "maxmemory-policy allkeys-lru")
    }
    assert "timeout 500" in run("config", "get")[1]
    assert list(json.loads(run("config", "get", "timeout", "--json")[1])["parameters"]) == ["timeout"]

    assert run("config", "reset", "timeout", "maxmemory-policy")[0] == 0
    assert (node.value("timeout"), node.value("maxmemory-policy")) == ("0", "noeviction")
    assert "timeout" not in node.file.read_text()


def test_config_says_what_a_restart_would_undo(run):
    assert "wins at the next start" in run("config", "set", "hz=20")[1]


@pytest.mark.parametrize(
    ("change", "reason"),
    [("databases=4", "restart the node"), ("timeout=soon", "timeout"), ("maxmemroy=1", "maxmemory")],
)
def test_a_wrong_change_changes_nothing(node, run, change, reason):
    before = node.file.read_text()
    status, output = run("config", "set", "tcp-keepalive=7", change)

    assert (status, reason in output) == (1, True), output
    assert (node.value("tcp-keepalive"), node.file.read_text()) == ("300", before)


def test_nothing_changes_if_the_file_cannot_be_written(node, run):
    away = node.file.rename(node.directory / "away.conf")
    status, output = run("config", "set", "tcp-keepalive=7")
    away.rename(node.file)

    assert (status, "nothing has changed" in output, node.value("tcp-keepalive")) == (1, True, "300"), output


@pytest.mark.parametrize("name", [name for name, each in COMMANDS.items() if each.needs_cluster])
def test_a_command_that_needs_a_cluster_says_how_to_get_one(run, name):
    status, output = run(name, *NEEDED_WORDS.get(name, ()))

    assert (status, "grapevine up --drop-in --config" in output) == (1, True), output
