"""`grapevine manage` as a process of its own, and boto3 that knows no other address."""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config

from client.ports import free_port
from tests.support.processes import ServerProcess
from tests.support.waiting import wait_until

ROOT = Path(__file__).resolve().parents[2]
KEY, SECRET = "AKIDLOCAL", "made up"
START_S = 30.0
PATIENCE_S = 90.0
# Whatever is forgotten below, no request leaves for AWS or looks for credentials at a machine's own address.
AWS_GUARDS = {
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
}
os.environ.update(AWS_GUARDS)


class LocalManager:
    """A manager with its directory; it can be killed and started again."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.port = free_port()
        self.cache_port = free_port()
        # Another run of the tests gets other addresses.
        self.network = f"127.{random.SystemRandom().randrange(1, 64)}.0.0/16"
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def start(self, *more: str, with_credentials: bool = True, **environment: str) -> None:
        """`more`: options beside those that all have."""
        keys = self.directory.parent / "credentials"
        keys.write_text(f"[default]\naws_access_key_id = {KEY}\naws_secret_access_key = {SECRET}\n")
        words = [
            sys.executable, "-m", "deploy.cli", "manage", "--port", str(self.port), "--dir",
            str(self.directory),
            "--cache-port", str(self.cache_port), "--network", self.network,
            *["--credentials", str(keys)] * with_credentials, *more,
        ]  # fmt: skip
        log = self.directory.parent / "manage.log"
        process = self.process = ServerProcess(
            "the manager", words, log, cwd=ROOT, env={**os.environ, **environment}
        )
        process.wait_ready(lambda: f"ready (pid {process.pid})" in self.log(), START_S)

    def log(self) -> str:
        return (self.directory.parent / "manage.log").read_text()

    def end(self, number: signal.Signals = signal.SIGTERM) -> None:
        if self.process is not None:
            self.process.send_signal(number)
            self.process.wait(START_S)
            self.process = None

    def client(self, service: str = "elasticache", region: str = "local") -> Any:
        """boto3, unmodified."""
        return boto3.client(
            service,
            endpoint_url=self.url,
            region_name=region,
            aws_access_key_id=KEY,
            aws_secret_access_key=SECRET,
            config=Config(retries={"max_attempts": 1}, read_timeout=START_S),
        )


@contextmanager
def running_manager(directory: Path, *options: str) -> Iterator[LocalManager]:
    """Its clusters end with the block."""
    manager = LocalManager(directory)
    manager.start(*options)
    try:
        yield manager
    finally:
        manager.end()
        for group in sorted((directory / "groups").glob("*")):
            words = [sys.executable, "-m", "deploy.cli", "down", "--dir", str(group)]
            subprocess.run(words, cwd=ROOT, capture_output=True, timeout=PATIENCE_S, check=False)


def wait_status(client: Any, group_id: str, status: str, patience_s: float = PATIENCE_S) -> Any:
    """The replication group, once it has this status."""
    found: list[Any] = []

    def reached() -> bool:
        (group,) = client.describe_replication_groups(ReplicationGroupId=group_id)["ReplicationGroups"]
        found[:] = [group]
        return bool(group["Status"] == status)

    wait_until(reached, f"{group_id} to be {status}", within_s=patience_s, describe=lambda: found)
    return found[0]
