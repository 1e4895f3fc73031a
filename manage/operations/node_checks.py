"""Checks the configuration that a request would give a group, with the code that its nodes run."""

from __future__ import annotations

from functools import lru_cache

from deploy.spec.plan import MEMCACHED
from manage.groups import wanted_of
from manage.state import Group, ManagerState
from node.config.config import Config, ConfigError, StartError
from node.config.config_text import parameter_line
from node.server import Node


def problem_of(state: ManagerState, group: Group) -> str:
    """Why the group's nodes could not have their parameters; '' if they can."""
    if group.parameter_group not in state.parameter_groups:
        return ""
    kind = "cluster-enabled yes" if group.cluster_mode else "replication-group yes"
    values = wanted_of(state, group).parameters.items()
    lines = [
        parameter_line(*each) for each in sorted(values) if not each[0].startswith(("tiering-", "debug-"))
    ]
    return _start_error("\n".join(lines if group.engine == MEMCACHED else [kind, *lines]))


@lru_cache(maxsize=1024)
def _start_error(text: str) -> str:
    """Builds a node, which opens no port and no file until it runs."""
    try:
        Node(Config.load(None, piped=text, is_stored=True))  # a request's own values are checked before
    except (ConfigError, StartError) as error:
        return f"its nodes would not start: {error}"
    return ""
