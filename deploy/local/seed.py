"""Chooses the node that the other processes of a local cluster join."""

from pathlib import Path

from deploy.local.encryption_key import encryption_key
from deploy.local.plan import ClusterPlan
from gossip.removal import was_removed
from gossip.saved_state import SavedState
from gossip.state import STATE_FILE, StateError, decode_state
from node.config.key_file import load_keyring
from node.persistence.file_keys import FileKeys


def choose_seed(plan: ClusterPlan) -> int:
    """The port of a node that is still a member, or the plan's seed if none is.

    Around an empty or removed seed, empty nodes would form a second cluster.
    """
    key = encryption_key(plan.directory)
    members = (each for each in plan.nodes() if _is_member(plan.process_directory(each) / STATE_FILE, key))
    return next((each.port for each in members), plan.seed)


def _is_member(state_file: Path, key: Path) -> bool:
    if not state_file.exists():
        return False
    try:
        content = state_file.read_bytes()
        if key.exists():
            content = FileKeys(load_keyring("encryption-key-file", str(key))).open(content)
        return not was_removed(SavedState.from_plain(decode_state(content, str(state_file))))
    except (OSError, ValueError, StateError):
        return True  # the node may have a key that we lack, and it reports a damaged file itself
