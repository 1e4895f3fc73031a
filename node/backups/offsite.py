"""The node's side of an automatic backup into a store: it starts offsite_job.py and awaits the result."""

from __future__ import annotations

import json
import ssl
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

import trio

from client.tls import present_tls
from client.topology import Address
from node.config.config import Config
from node.config.tls_parameters import member_file_of
from node.persistence.file_keys import PARAMETER

ENTRY: Final = Path(__file__).resolve().parents[2] / "grapevine.py"
LIMIT_S: Final = 12 * 3_600
CLEAN_UP_S: Final = 3.0  # time for a cancelled job to clean up; the node's shutdown waits for it
JOB_BYTES: Final = 56 << 20  # the memory of the backup process, with botocore
SHARD_BYTES: Final = 8 << 20  # its buffers for each shard
OUTPUT_BYTES_MAX: Final = 256 << 10


@dataclass(frozen=True, slots=True)
class Job:
    """The input of the backup process. It holds passwords, so it is sent through a pipe.

    Attributes:
        target, keep: snapshot-target and snapshot-retention-limit.
        cluster: its id; '' for a stand-alone node.
        heeds_cgroup: `memory-limit` is `auto`, so the process stays below the cgroup's limit.
        name: the backup that is due; '': only list the backups.
        tls: the arguments of client.tls.trusting, or the `file` of as_member; None without TLS.
        verify: check the nodes' certificates.
    """

    target: str
    keep: int
    cluster: str
    name: str
    primaries: Sequence[tuple[str, int]]
    user: str = ""
    password: str = field(default="", repr=False)
    key_file: str = ""
    tls: dict[str, str] | None = field(default=None, repr=False)
    verify: bool = True
    heeds_cgroup: bool = True

    @property
    def memory_bytes(self) -> int:
        """What the process is expected to need."""
        return JOB_BYTES + SHARD_BYTES * (len(self.primaries) if self.name else 0)


@dataclass(slots=True)
class Result:
    """`newest_ms`: Unix time of the newest complete backup; 0 if there is none, None if the listing
    failed."""

    newest_ms: int | None = None
    error: str = ""
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def job_of(config: Config, cluster: str, name: str, primaries: Sequence[Address]) -> Job:
    """A job that connects to the primaries as this node does."""
    context = present_tls()
    shown = "tls-client" if config.text("tls-client-cert-file") else "tls"
    tls = {
        "ca_file": config.text("tls-ca-cert-file"),
        "ca_dir": config.text("tls-ca-cert-dir"),
        "cert_file": config.text(f"{shown}-cert-file"),
        "key_file": config.text(f"{shown}-key-file"),
        "key_password": config.text(f"{shown}-key-file-pass"),
    }
    if file := member_file_of(config):
        tls = {"file": file}
    return Job(
        config.text("snapshot-target"), config.integer("snapshot-retention-limit"), cluster, name,
        [(each.host, each.port) for each in primaries],
        config.text("masteruser"), password_of(config), config.text(PARAMETER),
        None if context is None else tls, context is None or context.verify_mode != ssl.CERT_NONE,
        config.integer("memory-limit") < 0,
    )  # fmt: skip


def password_of(config: Config) -> str:
    """The password for backups. A stand-alone node connects only to itself, and usually has no masterauth."""
    return config.text("masterauth") or config.text("requirepass")


async def run_job(job: Job) -> Result:
    """Runs the job in a child process. Failures are returned in the result, not raised."""
    words = [sys.executable, "-P", str(ENTRY), "-m", "node.backups.offsite_job"]
    try:
        process = await trio.lowlevel.open_process(
            words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
    except OSError as error:
        return Result(error=f"cannot start the backup process: {error.strerror}")
    assert process.stdin is not None
    assert process.stdout is not None
    output = b""
    try:
        with trio.move_on_after(LIMIT_S):
            await process.stdin.send_all(json.dumps(asdict(job)).encode() + b"\n")
            async for piece in process.stdout:
                output = (output + piece)[-OUTPUT_BYTES_MAX:]
    except trio.BrokenResourceError:
        pass  # its exit status explains it
    finally:
        with trio.CancelScope(shield=True):
            await process.stdin.aclose()
            with trio.move_on_after(CLEAN_UP_S):
                await process.wait()
            if process.returncode is None:
                process.kill()
                await process.wait()
            await process.stdout.aclose()
    last = output.decode(errors="replace").strip().rpartition("\n")[2]
    try:
        return Result(**json.loads(last))
    except ValueError, TypeError:
        return Result(
            error=f"the backup process ended with status {process.returncode}: {last or 'no output'}"
        )
