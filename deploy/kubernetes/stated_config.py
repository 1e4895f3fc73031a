"""Reads what the manifests state for a running pod: the data of its ConfigMap.

The API has a change at once. The kubelet takes up to a minute and a half to write it into the pod's files, so
those serve only a pod that may not ask.
"""

from __future__ import annotations

import logging
import math
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import trio

from deploy.kubernetes.retry import ApiError
from deploy.kubernetes.service_account import ServiceAccount
from node.config.config import Config, ConfigError

log = logging.getLogger("grapevine.pod")

CONFIG_KEY: Final = "grapevine.conf"
STATED: Final = "stated"  # beside the configuration file, the directory with the whole ConfigMap
# The keys that go into a node's arguments, with what comes before them there. A later one wins.
IN_ARGUMENTS: Final = {
    "MEMCACHED_NODES": "--set=memcached-nodes=",
    "MAXMEMORY": "--set=maxmemory=",
    "MEMORY_OPTION": "",
    "SAVE_OPTION": "",
}
LIMIT_KEY: Final = "MEMORY_LIMIT"
_FOR_THAT_LIMIT: Final = ("MAXMEMORY", "MEMORY_OPTION")
_ARGUMENT: Final = re.compile("--memory-percent=[0-9]{1,3}|--set=.*")
REQUEST_S: Final = 5.0
DENIED_PAUSE_S: Final = 300.0


class StatedConfig:
    """The ConfigMap `name`, which is also mounted as `directory`. `account`: None if the pod has none."""

    def __init__(self, account: ServiceAccount | None, name: str, directory: Path) -> None:
        self._account, self._name, self._directory = account, name, directory
        self._denied_s = -math.inf

    async def read(self) -> dict[str, str] | None:
        """None if it cannot be read just now. The files are no substitute then, because they may be older."""
        try:
            if self._account is not None and trio.current_time() >= self._denied_s + DENIED_PAUSE_S:
                path = f"/api/v1/namespaces/{self._account.namespace}/configmaps/{self._name}"
                return dict((await self._account.get(path, REQUEST_S)).get("data", {}))
            return await trio.to_thread.run_sync(self._read_files)
        except (ApiError, OSError) as error:
            log.debug("cannot read the ConfigMap: %s", error)
            if isinstance(error, ApiError) and error.final:  # with kustomize, it has another name
                self._denied_s = trio.current_time()
            return None

    def _read_files(self) -> dict[str, str]:
        files = (each for each in self._directory.iterdir() if each.is_file())
        return {each.name: each.read_text(errors="surrogateescape") for each in files}


def mounted_directory(config: Config) -> Path | None:
    """The directory with the whole ConfigMap; None if the pod has none, as one of the manager."""
    directory = config.file and config.file.with_name(STATED)
    return directory if directory and directory.exists() else None


def expanded(arguments: Sequence[str], variables: Mapping[str, str]) -> list[str]:
    """Mends the arguments that Kubernetes has left as `$(KEY)`, because the ConfigMap has lost that key.

    That happens to a container which restarts before a rollout has reached its pod, as in a rollback to 0.13.
    """
    mended: dict[str, list[str]] = {"$(SAVE_OPTION)": []}
    if maxmemory := variables.get("MAXMEMORY"):
        mended["$(MEMORY_OPTION)"] = [f"--set=maxmemory={maxmemory}"]
    elif percent := variables.get("MEMORY_PERCENT"):
        mended["$(MEMORY_OPTION)"] = [f"--memory-percent={percent}"]
    return [word for each in arguments for word in mended.get(each, [each])]


class OwnShare:
    """Keeps the last maxmemory that was stated for this pod's memory limit. `started` has its variables.

    With another limit, this pod is about to be replaced. The new share of its old limit could be less than
    both the old and the new pods get.
    """

    def __init__(self, started: Mapping[str, str]) -> None:
        self._started_limit = started.get(LIMIT_KEY)
        self._last = started

    def within(self, stated: Mapping[str, str], limit_bytes: int | None) -> dict[str, str]:
        """The ConfigMap's data for this pod. A restarted container may have the variables of the next one."""
        if stated.get(LIMIT_KEY) in (self._started_limit, str(limit_bytes)):
            self._last = stated
        return {**stated, **{key: self._last[key] for key in _FOR_THAT_LIMIT if key in self._last}}


def restated(arguments: Sequence[str], before: Mapping[str, str], now: Mapping[str, str]) -> list[str]:
    """The arguments that a pod would get now. `before` has the variables from which it got its own.

    Raises:
        ConfigError: the parser of the command line would end the process for one of them.
    """
    replaced = {
        start + before[key]: start + now[key]
        for key, start in IN_ARGUMENTS.items()
        if key in before and key in now
    }
    for argument in replaced.values():
        if not _ARGUMENT.fullmatch(argument):
            raise ConfigError(f"the ConfigMap has {argument!r}: write --memory-percent=N or --set=NAME=VALUE")
    return [replaced.get(each, each) for each in arguments]
