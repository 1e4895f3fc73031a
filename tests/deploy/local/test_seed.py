"""The seed of a local cluster is a node that still belongs to it."""

import pytest

from deploy.local.encryption_key import encryption_key, make_encryption_key
from deploy.local.plan import ClusterPlan
from deploy.local.seed import choose_seed
from gossip.removal import LEAP
from gossip.saved_state import SavedState
from gossip.state import STATE_FILE, StateDirectory
from node.config.key_file import load_keyring
from node.persistence.file_keys import FileKeys


@pytest.mark.parametrize("encrypted", [False, True])
@pytest.mark.parametrize(
    ("states", "chosen"),
    [
        ("member member member", 7000),
        ("none member member", 7001),
        ("removed none member", 7002),
        ("removed unreadable member", 7001),
        ("none removed none", None),
    ],
)
def test_the_seed_is_the_first_member(tmp_path, states, chosen, encrypted):
    plan, keys = ClusterPlan(3, 0, 7000, 0, tmp_path), None
    if encrypted:
        make_encryption_key(tmp_path)
        keys = FileKeys(load_keyring("encryption-key-file", str(encryption_key(tmp_path))))
    for node, state in zip(plan.nodes(), states.split(), strict=True):
        with StateDirectory(plan.process_directory(node), keys) as directory:
            if state == "unreadable":
                (directory.directory / STATE_FILE).write_bytes(b"sealed with another key")
            elif state != "none":
                incarnation = LEAP + 1 if state == "removed" else 1
                directory.save(SavedState(False, "a" * 40, "b" * 40, incarnation, registers={}).to_plain())
    assert choose_seed(plan) == (chosen or plan.seed)
