"""The interface to the platform that runs clusters: local_platform.py or kubernetes/.

A platform starts, stops, configures and finds processes. step_executor.py sends commands to them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Protocol

import trio

from client.topology import Address
from deploy.spec.plan import ClusterPlan
from manage.observed_group import ObservedGroup
from manage.settings import Machine
from manage.state import AppliedConfig, Restart
from manage.steps import Encrypt, Scale, Start, StepOutcome

type Observe = Callable[[], Awaitable[ObservedGroup]]
"""Returns the current state of a step's group."""


@dataclass(frozen=True, slots=True)
class Process:
    """A running node or router.

    Attributes:
        host: its identity for the reconciler, stable across restarts.
        address: its current address.
        number: changes with each restart; 0: use the pid.
        zone: its actual zone; '': the planned one.
    """

    host: str
    address: Address
    number: int = 0
    zone: str = ""


@dataclass(frozen=True, slots=True)
class PlatformStatus:
    """A group's state on the platform. See ObservedGroup for the first three fields.

    Attributes:
        troubles: problems that only the platform can detect.
    """

    there: bool = False
    launched: bool = False
    running: bool = False
    processes: tuple[Process, ...] = ()
    troubles: tuple[str, ...] = ()


class Platform(Machine, Protocol):
    """Runs the processes of groups. Every method is safe to repeat after an interruption.

    Methods raise Refused or OSError. A StepOutcome states whether the step can be retried.
    """

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs the platform's background tasks, if any. The platform is usable once this has started."""

    async def find(self, plan: ClusterPlan) -> PlatformStatus: ...

    def reach(self, address: Address) -> Address:
        """Translates a planned address into one that the manager can connect to."""

    def memory_metrics(self, info: Mapping[str, str]) -> dict[str, float]:
        """FreeableMemory and SwapUsage of a process with this INFO."""

    def token_file(self, plan: ClusterPlan) -> str:
        """The path of the IAM key file, as the processes see it."""

    async def renew_token_keys(self, plan: ClusterPlan, config: AppliedConfig) -> None:
        """Lets processes check the tokens of the next days."""

    async def configure(self, plan: ClusterPlan, config: AppliedConfig) -> None:
        """Writes the configuration for processes that start later."""

    async def start(self, step: Start, observe: Observe) -> StepOutcome: ...

    async def scale(self, step: Scale) -> StepOutcome: ...

    async def end(self, restart: Restart) -> None: ...

    async def relaunch(self, plan: ClusterPlan) -> None: ...

    async def encrypt(self, step: Encrypt, observe: Observe) -> None: ...

    async def stop(self, plan: ClusterPlan, *, discards: bool = False) -> StepOutcome: ...

    async def erase(self, plan: ClusterPlan) -> None: ...
