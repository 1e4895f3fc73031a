"""What `grapevine manage` makes of the directory that an earlier run has left."""

import socket
import sys

import pytest

from deploy.local.record import ClusterRecord, write_record
from manage.backup import SAMPLES_FILE
from manage.owner_key import OWNER_FILE
from manage.state import save
from tests.manage.groups import SINGLE, Prod
from tests.manage.local import START_S
from tests.support import preloaded

pytestmark = pytest.mark.extended


def complaint(directory, port, *options):
    """The message with which a start fails."""
    words = ["manage", "--dir", str(directory), "--port", str(port), *options]
    done = preloaded.run([sys.executable, "-m", "deploy.cli", *words], cwd=preloaded.ROOT, timeout=START_S)
    assert (done.returncode, "Traceback" in done.stderr) == (1, False), done.stderr
    return done.stderr


def test_a_damaged_file_of_metrics_is_named(tmp_path):
    (tmp_path / SAMPLES_FILE).write_text("no database\n" * 100)
    assert f"{tmp_path / SAMPLES_FILE}: file is not a database. Move it away" in complaint(tmp_path, 0)


@pytest.mark.parametrize(
    ("secret", "mode", "why"), [("\n", 0o600, "is empty"), ("known", 0o640, "is open to other users")]
)
def test_a_key_that_others_could_know_is_refused(tmp_path, secret, mode, why):
    (tmp_path / OWNER_FILE).write_text(secret)
    (tmp_path / OWNER_FILE).chmod(mode)
    assert f"{tmp_path / OWNER_FILE} {why}: delete it" in complaint(tmp_path, 0)


def test_the_network_of_the_groups_is_remembered_and_cannot_change(tmp_path):
    save(tmp_path, Prod(SINGLE).disk)
    group = tmp_path / "groups" / "prod"
    group.mkdir(parents=True)
    write_record(group, ClusterRecord(1, 0, 6379, 0, host="127.9.0.1"))
    # The busy port ends a start that has accepted its options, before it runs any node.
    with socket.create_server(("127.0.0.1", 0)) as busy:
        port = busy.getsockname()[1]
        assert "prod runs at 127.9.0.1: give the --network" in complaint(tmp_path, port)
        assert "already in use" in complaint(tmp_path, port, "--network", "127.9.0.0/16")
        assert "already in use" in complaint(tmp_path, port)
