"""Chooses the node that the other processes of a local cluster join."""

from pathlib import Path

from deploy.local.encryption_key import key_file_in_use
from deploy.local.plan import ClusterPlan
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
    members = (each for each in plan.nodes() if _is_member(plan, plan.process_directory(each) / STATE_FILE))
    return next((each.port for each in members), plan.seed)


def _is_member(plan: ClusterPlan, state_file: Path) -> bool:
    if not state_file.exists():
        return False
    try:
        content = state_file.read_bytes()
        if key_file := key_file_in_use(plan.directory, plan.settings):
            content = FileKeys(load_keyring("encryption-key-file", key_file)).open(content)
        return not was_removed(SavedState.from_plain(decode_state(content, str(state_file))))
    except (OSError, ValueError, StateError, ConfigError):
        return True  # the node reports a wrong key or a damaged file itself
