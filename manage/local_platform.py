"""The local platform: runs clusters as processes on this machine.

Each group has its own launcher (`grapevine up --detach`), which supervises it even without the manager.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

import trio

from client.ports import is_free
from client.topology import Address
from deploy.local.access.password import own_config
from deploy.local.adoption import Adopted, find_running, holder
from deploy.local.encryption_key import make_encryption_key
from deploy.local.record import RecordError, read_record
from deploy.local.report import TARGET_MARK
from deploy.local.spawn import grapevine_argv
from deploy.operations.shutdown import down
from deploy.processes import identify, send_signal
from deploy.spec.plan import MEMCACHED, ClusterPlan
from manage.certificate_authority import share_ca
from manage.encryption import offer, offered, offered_settings, require, set_in_all
from manage.groups import configuration
from manage.platform import Observe, PlatformStatus, Process
from manage.settings import ManagerSettings
from manage.state import AppliedConfig, Restart
from manage.step_executor import LogReporter
from manage.steps import Encrypt, Scale, Scaled, Start, StepOutcome, started
from manage.tokens import renew_token_keys
from node.config.config_file import replace_file
from node.config.siblings import LAUNCHER_LOCK
from node.persistence.file_keys import PARAMETER as KEYS_PARAMETER

END_S: Final = 60  # each step of a slow handover may take a whole shutdown-timeout


class LocalPlatform:
    """Implements Platform."""

    def __init__(self, settings: ManagerSettings) -> None:
        self._settings = settings
        # Hundreds of groups that start at once would all run out of time.
        self._starting = trio.CapacityLimiter(2 * len(os.sched_getaffinity(0)))

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        task_status.started()

    # --- the machine ---------------------------------------------------------------------------------

    def memory_bytes(self) -> int:
        return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")

    def free_memory_bytes(self) -> int:
        try:
            lines = Path("/proc/meminfo").read_text().splitlines()
        except FileNotFoundError:  # as with systemd's ProcSubset=pid
            lines = []
        for line in lines:
            if line.startswith("MemAvailable:"):
                return int(line.split()[1]) * 1024
        return self.memory_bytes()

    def can_listen(self, host: str, port: int) -> bool:
        return is_free(port, host)

    def memory_metrics(self, info: Mapping[str, str]) -> dict[str, float]:
        return {
            "FreeableMemory": float(self.free_memory_bytes()),
            "SwapUsage": _swapped(info.get("process_id") or info["pid"]),
        }

    # --- looking -------------------------------------------------------------------------------------

    async def find(self, plan: ClusterPlan) -> PlatformStatus:
        if not plan.directory.exists():
            return PlatformStatus()
        launched = holder(plan.directory, LAUNCHER_LOCK) is not None
        try:
            record = read_record(plan.directory)
        except RecordError as error:  # `grapevine up` says so, too
            return PlatformStatus(there=True, launched=launched, troubles=(str(error),))
        if record is None or not find_running(plan, record):
            return PlatformStatus(there=True, launched=launched)
        addresses = [plan.address_of(each.port) for each in plan.processes()]
        processes = tuple(Process(each.host, each) for each in addresses)
        # Nodes that still wait for their snapshot look healthy.
        troubles = () if record.formed else ("its first start is not complete",)
        return PlatformStatus(True, launched, True, processes, troubles)

    def reach(self, address: Address) -> Address:
        return address

    # --- doing ---------------------------------------------------------------------------------------

    async def start(self, step: Start, observe: Observe) -> StepOutcome:
        del observe  # the launcher checks readiness itself
        plan = step.plan
        plan.directory.mkdir(parents=True, exist_ok=True)
        if step.config.encrypts and self._settings.key_file is None:
            make_encryption_key(self._settings.directory)
        try:
            shape = read_record(plan.directory) or plan  # during a scaling, the record is ahead of the plan
        except RecordError as error:
            return StepOutcome(str(error), final=True)
        await self.configure(plan, step.config)
        words = [
            "up", "--yes", "--detach", "--fork", "--dir", str(plan.directory), "--host", plan.host,
            "--port", str(plan.port),
        ]  # fmt: skip
        if plan.engine == MEMCACHED:  # its usual limit comes by the command line, too
            words += ["--engine", MEMCACHED, "--nodes", str(shape.shards)]
            words += ["--set", f"maxmemory={step.config.parameters['maxmemory']}"]
        else:
            words += ["--shards", str(shape.shards), "--replicas", str(shape.replicas)]
            words += ["--cluster-mode", "disabled" if plan.plain else "enabled"]
            words += ["--router-port", str(plan.router_port)] if plan.router_port else ["--no-router"]
        if shape is plan and step.config.parameters.get("router-mode") == "proxy":
            words += ["--set", "router-proxy-port=0"]  # a new serverless cache's endpoint is that port
        if plan.endpoints is not None:
            ports = zip(("primary", "reader", "sentinel"), plan.endpoints.ports(), strict=True)
            words += [word for name, port in ports for word in (f"--{name}-port", str(port))]
        if plan.zones:
            words += ["--zones", ",".join(plan.zones)]
        if step.tls:
            share_ca(self._settings, plan.directory)
            words.append("--tls")
        if step.restore:
            words += ["--restore", *step.restore]
        async with self._starting:
            run = await _outlive(words)
        if run.returncode == 0:
            return started((run.stdout + run.stderr).decode("utf-8", "replace").splitlines())
        text = _complaint(run.stderr)
        # An `up` from a previous manager may still be running.
        busy = holder(plan.directory, LAUNCHER_LOCK) is not None
        return StepOutcome(text or f"grapevine up ended with status {run.returncode}", final=not busy)

    async def configure(self, plan: ClusterPlan, config: AppliedConfig) -> None:
        beside = offered_settings(plan.directory, plan.port)
        if config.encrypts:
            beside[KEYS_PARAMETER] = str(self._settings.encryption_keys())
        secret = self._settings.secret_of(plan.directory.name)
        text = configuration(config, secret, self.token_file(plan), beside)
        replace_file(own_config(plan.directory), text.encode())
        await self.renew_token_keys(plan, config)
        record = read_record(plan.directory) if plan.engine == MEMCACHED else None
        if record and record.settings.get("maxmemory") != config.parameters["maxmemory"]:
            await self.relaunch(plan)  # it would restart a node with the limit from its command line

    def token_file(self, plan: ClusterPlan) -> str:
        return str(self._settings.token_file(plan.directory.name))

    async def renew_token_keys(self, plan: ClusterPlan, config: AppliedConfig) -> None:
        renew_token_keys(self._settings, plan.directory.name, config.token_users, datetime.now(UTC))

    async def encrypt(self, step: Encrypt, observe: Observe) -> None:
        """Switches to another TransitEncryptionMode."""
        plan = step.plan
        if step.mode == "preferred":
            await offer(plan, partial(share_ca, self._settings))
        elif step.mode == "required":
            await require(plan, observe)
            await self.relaunch(plan)  # the launcher still has the old TLS settings
        else:
            await set_in_all(plan, {"tls-port": "0"})
        if step.mode != "preferred" and offered(plan.directory).exists():
            shutil.rmtree(offered(plan.directory))
        await self.configure(plan, step.config)

    async def scale(self, step: Scale) -> StepOutcome:
        """Scales in a process that outlives the manager. A restarted manager waits for it."""
        words = ["scale", "--yes", "--dir", str(step.plan.directory)]
        if step.plan.engine == MEMCACHED:
            words += ["--nodes", str(step.shards)]
        else:
            words += ["--shards", str(step.shards), "--replicas", str(step.replicas)]
        names = [node.name for node in step.plan.nodes() if step.plan.index_of(node) + 1 in step.leaving]
        words += ["--ending", ",".join(names)] if names else []
        run = await _outlive(words)
        record = read_record(step.plan.directory)
        if run.returncode or record is None:
            return StepOutcome(_complaint(run.stderr) or "?")
        ports = record.ports or tuple(record.plan(step.plan.directory).node_ports)
        return StepOutcome(scaled=Scaled(record.shards, record.replicas, ports, record.first_shards))

    async def end(self, restart: Restart) -> None:
        key = identify(restart.pid)
        if key is not None:
            send_signal(key, signal.SIGKILL if restart.kill else signal.SIGTERM)
            with trio.move_on_after(END_S):  # another signal would cut its handover short
                await Adopted(key).wait()

    async def relaunch(self, plan: ClusterPlan) -> None:
        launcher = holder(plan.directory, LAUNCHER_LOCK)
        if launcher is not None:
            send_signal(launcher, signal.SIGKILL)

    async def stop(self, plan: ClusterPlan, *, discards: bool = False) -> StepOutcome:
        reporter = LogReporter()
        stopping = partial(down, plan.directory, reporter, force=discards)
        await trio.to_thread.run_sync(stopping, abandon_on_cancel=True)
        return StepOutcome(reporter.failure)

    async def erase(self, plan: ClusterPlan) -> None:
        if plan.directory.exists():
            await trio.to_thread.run_sync(shutil.rmtree, plan.directory)


def _swapped(pid: str) -> float:
    """Bytes of a process of this machine that are not in memory."""
    try:
        status = Path("/proc", pid, "status").read_text()
    except OSError:  # it has ended since
        return 0.0
    found = next((line.split()[1] for line in status.splitlines() if line.startswith("VmSwap:")), "0")
    return float(found) * 1024


def _complaint(stderr: bytes) -> str:
    """Why a command has failed, without the line that names its cluster."""
    lines = [
        each for each in stderr.decode("utf-8", "replace").splitlines() if not each.startswith(TARGET_MARK)
    ]
    return "\n".join(lines).strip().removeprefix("grapevine: ")


async def _outlive(words: Sequence[str]) -> subprocess.CompletedProcess[bytes]:
    """Runs a `grapevine` command in a process that outlives the manager."""
    return await trio.run_process(
        grapevine_argv(words), capture_stdout=True, capture_stderr=True, check=False, start_new_session=True
    )
