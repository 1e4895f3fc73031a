"""A cluster of the last release that has parameters which are gone keeps its keys in an upgrade."""

import pytest
import redis

from client.ports import LOCAL_HOST, free_ports
from tests.cluster.local import kill_leftovers
from tests.cluster.two_versions import NEW, OLD, needs_release
from tests.support import timings

pytestmark = [pytest.mark.slow, pytest.mark.long, needs_release]


@pytest.mark.parametrize("way", ["restart", "up"])
@pytest.mark.parametrize(
    ("stored", "remedy"),
    [
        (["router-prefix-databases=yes"], ""),
        (["router-prefix-databases=yes", "cluster-databases=2"], "spread-databases=0"),
        (["router-database=1"], "router-database=0"),
    ],
    ids=["no effect", "prefix", "first"],
)
def test_the_keys_stay_in_their_database(tmp_path, stored, remedy, way):
    directory, ports = tmp_path / "cluster", free_ports(2)
    shape = ("--shards=1", "--replicas=0", f"--port={ports[0]}", f"--router-port={ports[1]}")
    settings = [f"--set={each}" for each in (*stored, "router-mode=proxy", "router-proxy-port=0")]
    old = OLD.install(tmp_path / "code")
    try:
        old.run("up", "--detach", *shape, *settings, *timings.options(), "--dir", directory)
        with redis.Redis(LOCAL_HOST, ports[1], db=1) as client:
            client.set("job", 1)

        new = NEW.install(tmp_path / "code")
        if way == "up":
            new.run("down", "--dir", directory)
        words = (way, *["--detach"] * (way == "up"), "--dir", directory)
        assert "is gone" in new.run(*words, f"--set={stored[0]}", status=1)
        if remedy:
            assert remedy in new.run(*words, status=1)
        new.run(*words, *[f"--set={remedy}"] * bool(remedy))

        with redis.Redis(LOCAL_HOST, ports[1], db=1) as client:
            assert (client.info()["grapevine_version"], client.get("job")) == (NEW.number, b"1")
    finally:
        kill_leftovers(directory)
