"""A cluster client without options, at the address in the chart's notes, while all pods get new addresses."""

from __future__ import annotations

import base64
import json
import re
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import pytest

from foundation.slots import SLOT_COUNT
from tests.kubernetes.cluster_client import KEYS, Waits
from tests.kubernetes.images import RELEASED, RELEASED_TAG
from tests.kubernetes.namespace import IMAGE, Namespace
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

# redis-py's timeout, which one attempt at a former address takes. A shorter wait shows that there was none.
# Any failover takes that library 1 to 2 s, and longer on a busy machine.
TIMEOUT_S = 5
ROLLOUT_S = 600
NEW_SHARD_S = 2


class Application:
    """Runs in another namespace than the release, so only full names lead there."""

    def __init__(self, space: Namespace, notes: str) -> None:
        self._space = space
        space.start_client()
        self._program = space.copy_program(Path(__file__).with_name("cluster_client.py"))
        self.url = "redis://" + re.findall(r"Cluster clients .*\n +(\S+)", notes)[0]

    def trust(self, release: Namespace) -> None:
        ca = release.kubectl("get", "secret", "grapevine-tls", "-o", r"jsonpath={.data.ca\.crt}")
        self._space.in_python_container("tee", "/tmp/ca.crt", text=base64.b64decode(ca).decode())
        self.url = f"{self.url.replace('redis', 'rediss', 1)}?ssl_ca_certs=/tmp/ca.crt"

    @contextmanager
    def running(self, habit: str) -> Iterator[Waits]:
        """The result is filled in after the block."""
        waits = Waits()
        with self._space.running_python((self._program, self.url, habit), "connected") as finish:
            yield waits
            vars(waits).update(json.loads(finish()))


@pytest.fixture
def release(kubeconfig: Path, tmp_path: Path) -> Iterator[Namespace]:
    with closing(Namespace(kubeconfig, tmp_path / "release")) as made:
        yield made


@pytest.fixture
def elsewhere(kubeconfig: Path, tmp_path: Path) -> Iterator[Namespace]:
    with closing(Namespace(kubeconfig, tmp_path / "elsewhere")) as made:
        yield made


def install(release: Namespace, elsewhere: Namespace, *values: str, image: str = IMAGE) -> Application:
    label = r"networkPolicy.extraClients[0].namespaceSelector.matchLabels.kubernetes\.io/metadata\.name"
    notes = release.install(f"{label}={elsewhere.name}", *values, image=image)
    application = Application(elsewhere, notes)
    release.wait_ready()
    return application


def ask(release: Namespace, pod: str, *words: str) -> str:
    return release.kubectl("exec", pod, "--", "redis-cli", "-p", "7000", *words)


def nodes_of(release: Namespace) -> list[str]:
    return [each for each in release.pods() if "router" not in each]


def lead_with_the_last_pods(release: Namespace, *options: str) -> None:
    """As after every second rollout. The next one ends with replicas, whose moves no client notices."""
    for pod in nodes_of(release):
        if ask(release, pod, *options, "role").startswith("slave") and int(pod[-1]) >= len(KEYS):
            assert ask(release, pod, *options, "cluster", "failover") == "OK\n"
            wait_until(lambda pod=pod: ask(release, pod, *options, "role").startswith("master"), "a failover")
    release.wait_ready()


def kill_a_primary(release: Namespace, *options: str) -> None:
    """Sends SIGKILL to its process."""
    pod = next(each for each in nodes_of(release) if ask(release, each, *options, "exists", KEYS[0]) == "1\n")
    pid = re.findall(r"process_id:(\d+)", ask(release, pod, *options, "info", "server"))[0]
    release.succeeds("exec", pod, "--", "sh", "-c", f"kill -9 {pid}")  # the shell may end with the container

    restarts = ("get", "pod", pod, "-o", "jsonpath={..restartCount}")
    wait_until(lambda: release.kubectl(*restarts) != "0", "its restart", describe=release.troubles)


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
def test_a_failover_after_a_rollout(release: Namespace, elsewhere: Namespace, has_tls: bool) -> None:
    application = install(release, elsewhere, f"tls.enabled={str(has_tls).lower()}")
    if has_tls:
        application.trust(release)
    options = ["--tls", "--insecure"] if has_tls else []

    with application.running("busy") as busy, application.running("idle") as idle:
        lead_with_the_last_pods(release, *options)
        began = time.time()
        release.kubectl("rollout", "restart", "statefulset/grapevine", "statefulset/grapevine-router")
        release.wait_ready(ROLLOUT_S)

        rolled = time.time()
        kill_a_primary(release, *options)

    print(f"the rollout took {rolled - began:.0f} s; busy clients waited {busy.longest_s()} s at most")
    print(f"after the kill, they waited {busy.longest_s(rolled)} s, and idle ones {idle.longest_s()} s")
    assert busy.errors == idle.errors == []
    assert max(busy.longest_s(), idle.longest_s()) < TIMEOUT_S, (busy, idle)
    assert "wrote and read" in release.helm_test()

    application.url = application.url.replace(":6379", ":6378")
    with application.running("idle") as at_the_proxy:
        pass
    assert at_the_proxy.errors == []


def test_a_new_shard_with_tls(release: Namespace, elsewhere: Namespace) -> None:
    """The second time, the new pods get the volumes of those that have left."""
    application = install(release, elsewhere, "tls.enabled=true,shards=1")
    application.trust(release)

    def has_shards(count: int) -> bool:
        time.sleep(1)
        lines = ask(release, "grapevine-0", "--tls", "--insecure", "cluster", "nodes")
        sizes = [int(last) + 1 - int(first) for first, last in re.findall(r" (\d+)-(\d+)", lines)]
        return sizes == [SLOT_COUNT // count] * count and len(nodes_of(release)) == 2 * count

    for shards in (2, 1, 2):
        with application.running("busy") as busy:
            began = time.time()
            release.upgrade(f"shards={shards}")
            wait_until(partial(has_shards, shards), "the slots", within_s=180, describe=release.troubles)
            took_s = time.time() - began

        print(f"{shards} shards after {took_s:.0f} s; clients waited {busy.longest_s()} s at most")
        assert busy.errors == []
        assert shards == 1 or busy.longest_s() < NEW_SHARD_S, busy


@pytest.mark.skipif(RELEASED is None, reason="GRAPEVINE_RELEASED names no sources: see images.py")
def test_an_upgrade_from_the_last_release(release: Namespace, elsewhere: Namespace) -> None:
    """Members that announce no name yet must stay reachable through those that prefer names.

    A client that was connected before may still hold the addresses that the former release gave it.
    """
    application = install(release, elsewhere, image=f"grapevine:{RELEASED_TAG}")

    with application.running("busy") as during:
        release.upgrade(f"image.tag={IMAGE.rpartition(':')[2]}")
        release.wait_ready(ROLLOUT_S)
    print(f"clients waited {during.longest_s()} s at most during the upgrade")
    assert during.errors == []

    slots = ask(release, "grapevine-0", "cluster", "slots")
    assert all(f"\n{pod}.grapevine.{release.name}.svc." in slots for pod in nodes_of(release))
