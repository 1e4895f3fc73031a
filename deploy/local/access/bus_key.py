"""The key of the cluster bus. Whoever may send on the bus can join, vote and change users."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER
from deploy.local.access.bind import is_only_local
from deploy.local.access.password import make_password, read_password, shared_config
from deploy.local.access.tls_files import tls_directory
from deploy.local.member_states import any_state_shows, decided_users, has_outside_members
from deploy.local.plan import MEMCACHED, ClusterPlan
from node.cluster.gossip_keys import CHOICE_FILE, PARAMETER

if TYPE_CHECKING:
    from node.config.config import Config

_GUARDS: Final = ("requirepass", "aclfile", "client-allow")


def bus_key_file(directory: Path) -> Path:
    """If it exists, all processes get it."""
    return tls_directory(directory) / "gossip.keys"


def make_bus_key(plan: ClusterPlan, config: Config, before: ClusterPlan | None) -> str:
    """Generates the key of a stopped cluster that keeps some clients out. Returns a note, or ''.

    Args:
        before: the plan of its last start; None for a new cluster.
    Raises:
        OSError, ConfigError: a file cannot be used.
    """
    file = bus_key_file(plan.directory)
    if plan.engine == MEMCACHED or file.exists() or _is_left_to_owner(plan, config):
        return ""
    if not _keeps_clients_out(plan, config):
        return ""
    if before is not None and has_outside_members(before):
        return "the cluster bus gets no key, because the members outside this directory would lack it"

    make_password(file.parent, file.name)
    return "" if before is None else f"the cluster bus gets a key. A member that joins by hand needs {file}"


def _is_left_to_owner(plan: ClusterPlan, config: Config) -> bool:
    """Also to a program that gives the members their login, such as `grapevine manage`."""
    is_chosen = any((plan.process_directory(each) / CHOICE_FILE).exists() for each in plan.processes())
    return PARAMETER in config.given or is_chosen or bool(shared_config(plan.directory).text("masteruser"))


def _keeps_clients_out(plan: ClusterPlan, config: Config) -> bool:
    is_protected = config.flag("protected-mode") and not is_only_local(config.text("bind"))
    if is_protected or any(map(config.text, _GUARDS)) or config.user_lines or read_password(plan.directory):
        return True
    return any_state_shows(
        plan, lambda state: any(rules for name, rules in decided_users(state).items() if name != MEMBER_USER)
    )
