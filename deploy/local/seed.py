"""Chooses the node that the other processes of a local cluster join."""

from collections.abc import Callable

from deploy.local.encryption_key import key_file_in_use
from deploy.local.plan import ClusterPlan, ProcessPlan
from gossip.removal import was_removed
from gossip.saved_state import SavedState
from gossip.state import STATE_FILE, StateError, decode_state
from node.config.config import ConfigError
from node.config.key_file import load_keyring
from node.persistence.file_keys import FileKeys


def choose_seed(plan: ClusterPlan) -> int:
    """The port of a node that is still a member, or the plan's seed if none is.

    Around an empty or removed seed, empty nodes would form a second cluster.
    """
    members = (each for each in plan.nodes() if state_shows(plan, each, lambda state: not was_removed(state)))
    return next((each.port for each in members), plan.seed)


def state_shows(plan: ClusterPlan, process: ProcessPlan, holds: Callable[[SavedState], bool]) -> bool:
    """Whether something holds for a process's state file. False without one, True if it is unreadable."""
    state_file = plan.process_directory(process) / STATE_FILE
    if not state_file.exists():
        return False
    try:
        content = state_file.read_bytes()
        if key_file := key_file_in_use(plan.directory, plan.settings):
            content = FileKeys(load_keyring("encryption-key-file", key_file)).open(content)
        return holds(SavedState.from_plain(decode_state(content, str(state_file))))
    except (OSError, ValueError, StateError, ConfigError):
        return True  # the node reports a wrong key or a damaged file itself
