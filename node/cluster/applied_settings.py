"""Applies a cluster's settings to one member's configuration. No I/O.

A setting replaces the value of the file and the command line. A later CONFIG SET at the member replaces the
setting there, until the member restarts or the cluster decides on that parameter again.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Final

from gossip.settings_register import NAMESPACES_ROW, NO_PARAMETERS, NO_SETTINGS, Setting, Settings
from gossip.topology import Topology
from node.config.cluster_parameters import why_not_shared
from node.config.config import Config, HeldValue, SetError
from node.config.redis_conf import BY_ANY_NAME

log = logging.getLogger("grapevine.cluster")

_NOT_KNOWN: Final = "its version cannot take this parameter from the cluster"


class AppliedSettings:
    """What one member has made of the cluster's settings.

    Attributes:
        decided: the settings that this member has last seen.
        refused: the reason for each of them that it cannot apply. It tries again at the next decision.
        on_namespaces: gets `Settings.namespaces` at each decision, and may raise ValueError.
        has_ended: says by its name and revision that a setting counts as reset, although that is not decided
            yet.
    """

    def __init__(self, config: Config) -> None:
        self._config = config
        self.decided = NO_SETTINGS
        self.refused: dict[str, str] = {}
        self.on_namespaces: Callable[[str | None], None] = lambda _text: None  # a router has no keys
        self.has_ended: Callable[[str, int], bool] = lambda _name, _revision: False
        self._applied: dict[str, Setting] = {}

    def follow(self, topology: Topology) -> bool:
        """Applies what has changed since the last call. Returns whether the cluster's settings have."""
        settings = topology.settings

        # A member that was removed keeps its guards and its log until it joins another cluster.
        has_no_cluster = not settings.revision and len(topology.members) == 1
        if settings is self.decided or has_no_cluster:
            return False

        self._apply(settings)
        return True

    def decides(self, name: str) -> bool:
        """Whether the cluster has ever set or reset this parameter."""
        return name in self.decided.by_name

    def is_in_force(self, name: str) -> bool:
        """Whether we have applied the last decision on this parameter, and no CONFIG SET has replaced it."""
        setting = self.decided.by_name.get(name)
        if setting is None or self._applied.get(name) != setting:
            return False
        return self._config.held(name).source == ("file" if setting.value is None else "cluster")

    def check(self, values: Mapping[str, str | None]) -> None:
        """Raises SetError if this member would refuse these settings. None stands for a reset."""
        for name in values:
            if name not in BY_ANY_NAME or why_not_shared(BY_ANY_NAME[name]):
                raise SetError(name, _NOT_KNOWN)

        self._config.check({name: self._config.from_cluster(name, text) for name, text in values.items()})

    def _apply(self, settings: Settings) -> None:
        self.decided = settings
        self.refused = {}

        # Only changed settings are applied, so a later CONFIG SET of another parameter stays in force.
        due: dict[str, Setting | None] = {}
        for name in sorted({*settings.by_name, *self._applied} - NO_PARAMETERS):
            setting = settings.by_name.get(name)
            parameter = BY_ANY_NAME.get(name)
            if parameter is None or why_not_shared(parameter):
                if setting is not None and setting.value is not None:
                    self.refused[name] = _NOT_KNOWN
            elif setting != self._applied.get(name):
                due[name] = setting

        # Parameters depend on each other, so try all at once. If that fails, try each command's apart.
        if due and not self._take(due):
            commands: dict[int, dict[str, Setting | None]] = {}
            for name, setting in due.items():
                commands.setdefault(setting.revision if setting else 0, {})[name] = setting

            # One command may need a later one, so the rounds go on while any of them succeeds.
            waiting = [commands[revision] for revision in sorted(commands)]
            while len(left := [each for each in waiting if not self._take(each)]) < len(waiting):
                waiting = left

        try:
            self.on_namespaces(settings.namespaces)
        except ValueError as error:
            self.refused[NAMESPACES_ROW] = str(error)

        for name, reason in self.refused.items():
            log.warning("cannot apply the cluster's setting of %s: %s", name, reason)

    def _take(self, due: Mapping[str, Setting | None]) -> bool:
        """Applies all of these or none. None stands for a parameter that the cluster has no record of."""
        config = self._config
        before = {name: config.held(name) for name in due}
        values = {
            name: None if each is None or self.has_ended(name, each.revision) else each.value
            for name, each in due.items()
        }

        try:
            config.hold({name: config.from_cluster(name, value) for name, value in values.items()})
        except SetError as error:
            for name in due:
                self.refused[name] = error.reason if name == error.parameter else str(error)
            return False

        for name, setting in due.items():
            self.refused.pop(name, None)
            if setting is None:
                del self._applied[name]
            else:
                self._applied[name] = setting

            held = config.held(name)
            if held.value != before[name].value:
                _log_change(name, held, before[name])
        return True


def _log_change(name: str, held: HeldValue, old: HeldValue) -> None:
    row = BY_ANY_NAME[name]
    how = "by the cluster's setting" if held.source == "cluster" else "without a cluster's setting"
    now, then = ("(not shown)" if row.confidential else row.kind.show(each.value) for each in (held, old))
    log.info("%s is %r %s; it was %r", name, now, how, then)
