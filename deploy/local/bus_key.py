"""The key of the cluster bus. Whoever may send on the bus can join, vote and change users."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from deploy.local.access.password import make_password
from deploy.spec.plan import ClusterPlan
from node.cluster.gossip_keys import CHOICE_FILE, PARAMETER, SHARED_FILE
from node.config.key_file import OWN_KEYS_FILE

if TYPE_CHECKING:
    from deploy.spec.facts import Facts
    from node.config.config import Config


def bus_key_file(directory: Path) -> Path:
    return directory / SHARED_FILE


def uses_bus_key_file(plan: ClusterPlan, config: Config) -> bool:
    """Whether all processes get that file. After `grapevine seal`, an empty setting no longer prevents it."""
    if config.text(PARAMETER) or not bus_key_file(plan.directory).exists():
        return False
    return PARAMETER not in config.given or any(plan.directory.glob(f"*/{OWN_KEYS_FILE}"))


def make_bus_key(plan: ClusterPlan, facts: Facts) -> str:
    """Generates the key of a stopped cluster that has none. Returns a note, or ''.

    Raises:
        OSError, ConfigError: a file cannot be used.
    """
    file = bus_key_file(plan.directory)
    if not plan.has_members or file.exists() or _is_left_to_owner(plan, plan.config):
        return ""
    if facts.decided.has_outside_members:
        return (
            "warning: the cluster bus has no key, because the members outside this directory would lack it."
            f" When all run, give them one with grapevine seal --dir {plan.directory}"
        )

    make_password(file.parent, file.name)
    return (
        "" if facts.known is None else f"the cluster bus gets a key. A member that joins by hand needs {file}"
    )


def _is_left_to_owner(plan: ClusterPlan, config: Config) -> bool:
    is_chosen = any((plan.process_directory(each) / CHOICE_FILE).exists() for each in plan.processes())
    return PARAMETER in config.given or is_chosen
