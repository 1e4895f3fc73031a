"""Gives a running pod the changed parameters of its manifests, as a restart would.

Only what the manifests change is touched, so a CONFIG SET of another parameter stays. The cluster's settings
override the manifests, as at a start. For any parameter that is not in LIVE_IN_PODS, the chart restarts the
pods (`grapevine.startSettings`).
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

import trio

from deploy.apply.parameter_drift import LIVE
from deploy.kubernetes.events import Record
from node.cluster.announcement import PREFERRED
from node.config.config import Config, ConfigError, SetError, StartError
from node.config.parameter_kinds import Value
from node.config.redis_conf import EVERY_PARAMETER

log = logging.getLogger("grapevine.pod")

# By these two, a pod decides at its start whether clients get its name.
LIVE_IN_PODS: Final = LIVE - {PREFERRED, "spread-databases"}
POLL_INTERVAL_S: Final = 5.0
REQUESTS_PER_S: Final = 10  # of all pods together
RETRY_S: Final = 30.0
REPORT_INTERVAL_S: Final = 300.0
UNREADABLE: Final = "configuration"  # among the pending names, if a new pod could not even read it


@dataclass(frozen=True, slots=True)
class Wanted:
    """What a pod would start with.

    Attributes:
        given: the parameters that the manifests name.
        percent: the share of the container's memory that takes the place of maxmemory, or None.
        allows_eviction: the ConfigMap accepts a maxmemory that is too low for the data.
        file_maxmemory: that of the configuration files, unless they have none or an argument overrides it.
    """

    values: Mapping[str, Value]
    given: Collection[str]
    percent: int | None = None
    allows_eviction: bool = False
    file_maxmemory: int | None = None

    @classmethod
    def of(cls, config: Config, percent: int | None, *, allows_eviction: bool = False) -> Wanted:
        values = {each.name: config.held(each.name).value for each in EVERY_PARAMETER}
        percent = None if "maxmemory" in config.given else percent
        in_file = (
            config.integer("maxmemory") if "maxmemory" in config.given - config.on_command_line else None
        )
        return cls(values, config.given, percent, allows_eviction, in_file)

    def statement(self, name: str) -> object:
        """All that decides the value of a parameter. Without a line, a pod chooses `save` by itself."""
        if name == "maxmemory":
            return self.values[name], self.percent
        return (self.values[name], name in self.given) if name == "save" else self.values[name]


class HeldBack(Exception):
    """A value would evict data. The text says how much, and what to do."""


class PodPart:
    """What a kind of pod adds to a change. A router adds nothing."""

    def note_stated(self, wanted: Wanted) -> None:
        """Is called with all that the manifests state, whether or not the pod can take it."""

    async def value_of(self, name: str, wanted: Wanted) -> Value:
        """Raises HeldBack or StartError."""
        return wanted.values[name]

    def follow(self, names: Collection[str], wanted: Wanted) -> None:
        """Is called after these parameters have changed."""


class LiveParameters:
    """Follows the manifests on behalf of one process.

    Args:
        started: what they stated at its start.
        own: the parameters that the pod has set by itself, which override them.
        settings: returns those of the cluster.

    Attributes:
        pending: the parameters whose stated value is not in force.
    """

    def __init__(
        self,
        config: Config,
        started: Wanted,
        own: Collection[str],
        settings: Callable[[], Mapping[str, str]],
        part: PodPart,
        record: Record,
    ) -> None:
        self._config, self._settings, self._part, self._record = config, settings, part, record
        self._taken = {name: started.statement(name) for name in started.values if name not in own}
        self._reported_s: dict[str, float] = {}
        self.pending: set[str] = set()
        part.note_stated(started)

    async def run(self, read: Callable[[], Awaitable[Wanted | None]], pods: Callable[[], int]) -> None:
        """Runs until cancelled. `read` returns None if it cannot tell, and raises ConfigError."""
        last, retry_s = None, 0.0
        while True:
            try:
                wanted = await read()
            except ConfigError as error:
                last, self.pending = None, {UNREADABLE}
                self._refuse(UNREADABLE, str(error).partition("\n")[0])
            else:
                # A value that has failed may have cost the process some work, so it is not tried each time.
                if wanted is not None and (wanted != last or trio.current_time() >= retry_s):
                    self._reported_s = self._reported_s if wanted == last else {}
                    last, retry_s = wanted, trio.current_time() + RETRY_S
                    await self.follow(wanted)
            await trio.sleep(max(POLL_INTERVAL_S, pods() / REQUESTS_PER_S))

    async def follow(self, wanted: Wanted) -> None:
        """Takes the changed values that it can. One that is refused holds up no other."""
        self._part.note_stated(wanted)
        changed = sorted(name for name, taken in self._taken.items() if taken != wanted.statement(name))
        values = await self._values_of(changed, wanted)
        self.pending = set(changed)

        while values:  # together, because they may depend on each other
            try:
                self._config.take(values, self._settings())
            except SetError as error:
                del values[error.parameter]
                self._refuse(error.parameter, error.reason)
            else:
                self._note_taken(values, wanted)
                return

    async def _values_of(self, names: Iterable[str], wanted: Wanted) -> dict[str, Value]:
        values = {}
        for name in filter(LIVE_IN_PODS.__contains__, names):
            try:
                values[name] = await self._part.value_of(name, wanted)
            except StartError as error:
                self._refuse(name, str(error))
            except HeldBack as error:
                self._report(name, "DataDoesNotFit", f"Keeps its {name}: {error}")
        return values

    def _note_taken(self, names: Collection[str], wanted: Wanted) -> None:
        for name in names:
            self._taken[name] = wanted.statement(name)
            self.pending.remove(name)
        self._config.given.update(name for name in names if name in wanted.given)
        self._part.follow(names, wanted)

        text = f"Has taken {', '.join(names)} from the manifests"
        if overridden := [name for name in names if name in self._settings()]:
            text += f". The cluster's settings override {', '.join(overridden)}: see grapevine config reset"
        log.info("%s", text)
        self._record("ParametersChanged", text)

    def _refuse(self, name: str, reason: str) -> None:
        text = f"Keeps its {name}: {reason}. Correct the manifests, because a new pod may not start with them"
        self._report(name, "ParameterRefused", text)

    def _report(self, name: str, reason: str, text: str) -> None:
        now_s = trio.current_time()
        if name not in self._reported_s or now_s - self._reported_s[name] >= REPORT_INTERVAL_S:
            self._reported_s[name] = now_s
            log.warning("%s", text)
            self._record(reason, text)
