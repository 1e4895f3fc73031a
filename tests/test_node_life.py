"""A node and a cluster from start to end, with every dependency in use. The suite `lowest` runs it too."""

import subprocess
import sys
from contextlib import contextmanager
from urllib.request import urlopen

import pytest
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from client.ports import free_ports
from tests.cluster.access import connect
from tests.cluster.local import HERE, grapevine, process, running_cluster

pytestmark = pytest.mark.slow

LONG_SCRIPT = "local n = 0 for i = 1, 2e7 do n = n + 1 end return cjson.encode({n})"


@contextmanager
def node(directory, port):
    words = ["node", "--port", str(port), "--dir", str(directory), "--set", "save=3600 1"]
    words += ["--set", f"http-port={port + 1}", "--set", "busy-reply-threshold=1"]
    with (
        process(*words, log=directory / "log") as child,
        connect(port, retry=Retry(ConstantBackoff(0.05), 1200)) as client,
    ):
        yield client
        child.terminate()
        assert child.wait(60) == 0, (directory / "log").read_text()
    assert "Traceback" not in (directory / "log").read_text()


def test_a_node_serves_ends_on_sigterm_and_has_its_data_again(tmp_path):
    port = free_ports(2).start
    with node(tmp_path, port) as client:
        client.hset("item", "colour", "red")
        client.json().set("document", "$", {"a": 1})
        client.execute_command("FT.CREATE", "i", "SCHEMA", "colour", "TAG")
        assert client.eval(LONG_SCRIPT, 0) == b"[20000000]"
        with urlopen(f"http://127.0.0.1:{port + 1}/metrics", timeout=30) as page:
            assert b"grapevine_" in page.read()
    with node(tmp_path, port) as client:
        assert client.json().get("document") == {"a": 1}
        assert client.ft("i").search("@colour:{red}").total == 1


@pytest.mark.extended
def test_a_cluster_with_tls_is_formed_shown_and_backed_up(tmp_path):
    with running_cluster(tmp_path / "cluster", shards=2, replicas=0) as cluster:
        with cluster.client() as client:
            client.set("key", "value")
            client.execute_command("FT.CREATE", "i", "SCHEMA", "colour", "TAG")
        for words in (["status"], ["backup", "--to", str(tmp_path / "backup")]):
            done = grapevine(*words, "--port", str(cluster.port))
            assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.extended
def test_completion_and_the_manager_load():
    assert "grapevine" in grapevine("completion", "bash").stdout
    code = "import manage.cli, manage.kubernetes.api, manage.kubernetes.pods, manage.kubernetes.tunnels"
    subprocess.run([sys.executable, "-c", code], cwd=HERE, check=True)
