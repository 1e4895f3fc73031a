"""`grapevine chaos --kubernetes` at a release with a password and TLS, from outside of the pods' network."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from chaos.launching import AttachedProcess
from deploy.local.spawn import grapevine_argv
from tests.kubernetes.namespace import Namespace
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

NODES = ("grapevine-0", "grapevine-1")
FEW = ("--rate", "50", "--writers", "2")


@pytest.fixture(scope="module")
def release(kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Namespace]:
    with closing(Namespace(kubeconfig, tmp_path_factory.mktemp("chaos"))) as made:
        made.install("shards=1", "router.replicaCount=1", "auth.enabled=true", "tls.enabled=true")
        made.wait_ready()
        yield made


def start(release: Namespace, *words: str, name: str = "grapevine") -> AttachedProcess:
    argv = grapevine_argv(["chaos", *words, "--kubernetes", name, "--namespace", release.name, *FEW])
    variables = {"KUBECONFIG": str(release.kubeconfig), "KUBECACHEDIR": f"{release.directory}/cache"}
    return AttachedProcess(argv, env=os.environ | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def chaos(release: Namespace, *words: str, status: int = 0, name: str = "grapevine") -> str:
    with start(release, *words, name=name) as process:
        output = process.communicate(timeout=400)[0]
    print(f"\n$ grapevine chaos {' '.join(words)} --kubernetes {name}\n{output}", flush=True)
    assert process.returncode == status
    return output


def cli(release: Namespace, *words: str) -> str:
    login = "REDISCLI_AUTH=$(cat /etc/grapevine/keys/password)"
    line = f"{login} redis-cli -p 6378 --tls --cacert /etc/grapevine/keys/ca.crt {' '.join(words)}"
    return release.kubectl("exec", "grapevine-router-0", "--", "sh", "-c", line).strip()


def is_frozen(release: Namespace, pod: str) -> bool:
    states = release.kubectl("exec", pod, "--", "sh", "-c", "cat /proc/[0-9]*/stat || true")
    return ") T " in states


def await_victim(process: AttachedProcess) -> str:
    return next(found[1] for line in process.stdout if (found := re.match(r"round 1 of 1: \S+ (\S+)", line)))


def test_a_refused_run_writes_nothing(release: Namespace) -> None:
    assert "give one of grapevine" in chaos(release, "kill-primary", status=2, name="other")
    assert "round 1: grapevine-" in chaos(release, "kill-primary", "--dry-run")
    assert "add --yes" in chaos(release, "kill-primary", status=2)
    assert cli(release, "dbsize") == "0"


@pytest.mark.parametrize(("fault", "rounds"), [("kill-primary", 2), ("freeze-primary", 1)])
def test_a_replica_takes_over(release: Namespace, fault: str, rounds: int) -> None:
    report = chaos(release, fault, "--rounds", str(rounds), "--yes")

    rows = re.findall(r"(?m)^ *\d +(grapevine-\d) +(grapevine-\d) ", report)
    assert [sorted(row) for row in rows] == [list(NODES)] * rounds


def test_the_writes_can_take_a_forwarded_port(release: Namespace) -> None:
    words = [*release.command(), "port-forward", "service/grapevine-client", ":6378"]
    with AttachedProcess(words, stdout=subprocess.PIPE) as forward:
        port = re.search(r"127\.0\.0\.1:(\d+)", forward.stdout.readline())[1]
        report = chaos(release, "hand-over", "--rounds", "1", "--port", port, "--yes")
        forward.stop()
    assert f"writes go through 127.0.0.1:{port}" in report


def test_a_freeze_ends_if_the_harness_and_its_kubectl_are_killed(release: Namespace) -> None:
    with start(release, "freeze-primary", "--rounds", "1", "--for-ms", "20000", "--yes") as process:
        victim = await_victim(process)
        wait_until(lambda: is_frozen(release, victim), "the freeze")
        lists = [each.read_text() for each in Path(f"/proc/{process.pid}").glob("task/*/children")]
        for pid in (process.pid, *map(int, " ".join(lists).split())):
            os.kill(pid, signal.SIGKILL)

    wait_until(lambda: not is_frozen(release, victim), "the end of the freeze", within_s=25)


def test_a_victim_may_return_at_another_address(release: Namespace) -> None:
    def address_of(pod: str) -> str:
        return json.loads(release.kubectl("get", "pod", pod, "-o", "json"))["status"]["podIP"]

    # The kubelet waits with a container that has ended before, so the pod is replaced first.
    with start(release, "kill-primary", "--rounds", "1", "--yes") as process:
        victim = await_victim(process)
        before = address_of(victim)
        assert any(line.startswith("waiting: ") for line in process.stdout)
        release.replace_pods(victim)
        report = process.communicate(timeout=400)[0]

    assert process.returncode == 0, report
    assert address_of(victim) != before
