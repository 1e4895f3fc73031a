"""What a pod finds out about itself before it serves, and what it says when that cannot be."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from deploy.kubernetes.memory_limit import MemoryLimit
from deploy.kubernetes.pod import _make_router, main, parser
from deploy.kubernetes.pod_report import PodReport
from node.config.config import Config, StartError
from node.monitoring.info import render
from tests.cluster.local import grapevine

MB = 1 << 20


@pytest.mark.parametrize(
    ("name", "text", "share"),
    [
        ("memory.max", f"{1024 * MB}\n", 768 * MB),
        ("memory/memory.limit_in_bytes", f"{512 * MB}\n", 384 * MB),
    ],
)
def test_maxmemory_is_a_share_of_the_container_limit(
    tmp_path: Path, name: str, text: str, share: int
) -> None:
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).write_text(text)
    assert MemoryLimit(75, tmp_path).share_bytes == share


@pytest.mark.parametrize(
    ("percent", "limit", "told"),
    [
        (70, None, "no memory limit"),
        (70, "max", "no memory limit"),
        (70, str((1 << 63) - 4096), "no memory limit"),
        (70, str(128 * MB), "leaves 38 MB to the process itself, which needs 50"),
        (0, str(1024 * MB), "choose 1 to 99"),
    ],
)
def test_an_impossible_memory_share_is_rejected(
    tmp_path: Path, percent: int, limit: str | None, told: str
) -> None:
    if limit is not None:
        (tmp_path / "memory.max").write_text(limit)
    with pytest.raises(StartError, match=told):
        MemoryLimit(percent, tmp_path)


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ("node --shards 0", "--shards 0: choose 1 to 500"),
        ("node --replicas 6", "--replicas 6: choose 0 to 5"),
        ("node --cluster-mode disabled --shards 2", "with cluster mode disabled there is one shard"),
        ("router --nodes grapevine", "--nodes grapevine: write it as SERVICE:PORT"),
        ("node --nodes a:7000 --set gossip-key-file=/none/gossip.keys", "kubectl create secret generic"),
        ("node --nodes a:7000 --zone-of-node m1", "this process is not running in a Kubernetes pod"),
    ],
)
def test_invalid_pod_options_give_a_one_line_error(
    words: str, told: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    assert main([*words.split(), "--dir", str(tmp_path)]) == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert told in line


@pytest.mark.parametrize(
    ("limit", "fixed", "maxmemory_mb", "reasons"),
    [
        (2048 * MB, False, 1536, "MaxmemoryChanged"),
        (512 * MB, False, 384, "MaxmemoryChanged"),
        (128 * MB, False, 96, "MaxmemoryChanged DataDoesNotFit MemoryLimitTooLow"),
        (1024 * MB, False, 500, ""),  # a deferred or infeasible resize leaves the cgroup alone
        ("max", False, 500, ""),
        (2048 * MB, True, 500, ""),
        (512 * MB, True, 500, "MemoryLimitTooLow"),
    ],
)
async def test_maxmemory_follows_a_resize(tmp_path, autojump_clock, limit, fixed, maxmemory_mb, reasons):
    (tmp_path / "memory.max").write_text(str(1024 * MB))
    memory = MemoryLimit(None if fixed else 75, tmp_path)
    config, found = Config.load(None, ["maxmemory=500mb"]), []
    (tmp_path / "memory.max").write_text(str(limit))
    with trio.move_on_after(5):
        await memory.watch(
            config, lambda reason, _: found.append(reason), lambda: (100 * MB, config.integer("maxmemory"))
        )
    assert (config.integer("maxmemory"), found) == (maxmemory_mb * MB, reasons.split())


@pytest.mark.extended
@pytest.mark.parametrize("exists", [False, True])
def test_an_empty_password_is_reported(tmp_path: Path, exists: bool) -> None:
    if exists:
        (tmp_path / "password").write_text("\n")
    words = ["--nodes", "localhost:7000", "--set", f"gossip-key-file={tmp_path}/none"]
    done = grapevine("pod", "node", *words, "--password-file", str(tmp_path / "password"))
    assert ("sets no password" in done.stderr) == exists, done.stderr


def test_the_router_of_a_pod_tells_the_tools_so(tmp_path: Path) -> None:
    router = _make_router(parser().parse_args(["router", "--port", "6379", "--dir", str(tmp_path)]), None)
    PodReport(router, "cache-router-1")
    assert "\r\ngrapevine_pod:1\r\ngrapevine_pod_name:cache-router-1\r\n" in render(router, ["server"])
