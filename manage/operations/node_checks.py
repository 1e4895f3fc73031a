"""Checks the configuration that a request would give a group, with the code that its nodes run."""

from __future__ import annotations

from functools import lru_cache

from deploy.local.plan import MEMCACHED
from manage.groups import users_of, wanted_of
from manage.state import Group, ManagerState
from node.config.config import Config, ConfigError, StartError
from node.config.config_text import parameter_line
from node.server import Node


def problems_of(state: ManagerState, group: Group) -> tuple[str, str]:
    """Why the group's nodes could not have their users, and their parameters; '' if they can."""
    return _of_users(state, group), _of_parameters(state, group)


def _of_users(state: ManagerState, group: Group) -> str:
    by_name: dict[str, str] = {}
    twice = (each for each in users_of(state, group) if by_name.setdefault(each.name, each.id) != each.id)
    return next(
        (f"its users {by_name[each.name]} and {each.id} have the same UserName" for each in twice), ""
    )


def _of_parameters(state: ManagerState, group: Group) -> str:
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
        Node(Config.load(None, piped=text))
    except (ConfigError, StartError) as error:
        return f"its nodes would not start: {error}"
    return ""
