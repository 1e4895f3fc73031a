"""The manager is killed at any moment while groups are made, scaled, saved and deleted; the next one goes on.

python -m tests.manage.kills --seed 1 --count 50
"""

from __future__ import annotations

import argparse
import json
import random
import signal
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import redis

from deploy.local.adoption import holder
from deploy.local.record import LAUNCHER_LOCK
from tests.manage.local import PATIENCE_S, LocalManager, running_manager, wait_status
from tests.support.waiting import wait_until

LATEST_S: Final = 3.0  # after a request; by then most steps have ended


class Killer:
    """Makes requests, and kills whoever carries them out."""

    def __init__(self, manager: LocalManager, seed: int) -> None:
        self.manager = manager
        self.aws = manager.client()
        self.kills = 0
        self._random = random.Random(seed)

    def ask(self, request: Callable[..., Any], **arguments: Any) -> None:
        """A request, and a manager that lives a little longer, or not at all."""
        request(**arguments)
        time.sleep(self._random.choice((0.0, self._random.uniform(0, LATEST_S))))
        self.manager.end(signal.SIGKILL)
        self.kills += 1
        self.manager.start()

    def life(self, name: str) -> None:
        """Of one group, and of what it leaves behind."""
        aws, group = self.aws, {"ReplicationGroupId": name}
        self.ask(
            aws.create_replication_group, **group, ReplicationGroupDescription="", NumCacheClusters=2,
            CacheNodeType="cache.t4g.micro",
        )  # fmt: skip
        endpoint = wait_status(aws, name, "available")["NodeGroups"][0]["PrimaryEndpoint"]
        client = redis.Redis(endpoint["Address"], endpoint["Port"], socket_timeout=30)
        client.set("name", name)
        assert client.wait(1, 5000) == 1
        self.ask(aws.increase_replica_count, **group, NewReplicaCount=2, ApplyImmediately=True)
        assert len(wait_status(aws, name, "available")["MemberClusters"]) == 3
        self.ask(aws.create_snapshot, **group, SnapshotName=f"of-{name}")
        wait_status(aws, name, "available")
        (snapshot,) = aws.describe_snapshots(SnapshotName=f"of-{name}")["Snapshots"]
        assert snapshot["SnapshotStatus"] == "available", snapshot
        assert client.get("name") == name.encode()
        client.close()
        self.ask(aws.delete_replication_group, **group)
        wait_until(lambda: name not in self.groups(), f"{name} to be gone", within_s=PATIENCE_S)
        directory = self.manager.directory / "groups" / name
        assert not directory.exists()
        assert holder(directory, LAUNCHER_LOCK) is None
        assert processes_of(directory) == []

    def groups(self) -> list[str]:
        return [
            each["ReplicationGroupId"] for each in self.aws.describe_replication_groups()["ReplicationGroups"]
        ]

    def check_rest(self, names: list[str]) -> None:
        """What is on disk is what the manager knows of, and nothing more."""
        wait_until(
            lambda: len(list((self.manager.directory / "snapshots").iterdir())) == len(names),
            "one folder for each snapshot",
            within_s=PATIENCE_S,
        )
        state = json.loads((self.manager.directory / "state.json").read_text())
        assert sorted(state["snapshots"]) == sorted(f"of-{name}" for name in names)
        assert state["groups"] == {}
        assert list((self.manager.directory / "groups").iterdir()) == []


def processes_of(directory: Path) -> list[str]:
    """Command lines that name a directory."""
    found = []
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            words = file.read_bytes().decode("utf-8", "replace").split("\0")
        except OSError:  # it has ended since
            continue
        if any(word == str(directory) or word.startswith(f"{directory}/") for word in words):
            found.append(" ".join(words))
    return found


def kill_often(directory: Path, seed: int, count: int) -> int:
    """Returns how often it was killed, at least `count` times."""
    with running_manager(directory) as manager:
        killer = Killer(manager, seed)
        names = []
        while killer.kills < count:
            names.append(f"g{len(names)}")
            killer.life(names[-1])
        killer.check_rest(names)
        return killer.kills


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=50, help="kills (default: %(default)s)")
    options = parser.parse_args()
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as directory:
        kills = kill_often(Path(directory) / "managed", options.seed, options.count)
    print(
        f"killed {kills} times in {time.monotonic() - began:.0f} s: nothing left half done, nothing forgotten"
    )


if __name__ == "__main__":
    main()
