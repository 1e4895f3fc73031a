"""The seed of a local cluster is a node that still belongs to it."""

import pytest

from deploy.local.encryption_key import encryption_key, make_encryption_key
from deploy.local.seed import choose_seed
from deploy.spec.plan import ClusterPlan
from deploy.spec.settings import SharedSettings
from gossip.former_members import LEAP
from gossip.saved_state import SavedState
from gossip.state import STATE_FILE, StateDirectory
from node.config.key_file import load_keyring
from node.persistence.file_keys import FileKeys


def new_keys(directory):
    directory.mkdir(exist_ok=True)
    make_encryption_key(directory)
    return FileKeys(load_keyring("encryption-key-file", str(encryption_key(directory))))


@pytest.mark.parametrize("key", ["none", "generated", "chosen"])
@pytest.mark.parametrize(
    ("states", "chosen"),
    [
        ("member member member", 7000),
        ("none member member", 7001),
        ("removed none member", 7002),
        ("removed damaged member", 7001),
        ("removed foreign member", 7001),
        ("none removed none", None),
    ],
)
def test_the_seed_is_the_first_member(tmp_path, states, chosen, key):
    home = tmp_path if key == "generated" else tmp_path / "elsewhere"
    keys = None if key == "none" else new_keys(home)
    settings = (f"encryption-key-file={encryption_key(home)}",) * (key == "chosen")
    plan = ClusterPlan(3, 0, 7000, 0, tmp_path, settings=SharedSettings(settings))
    for node, state in zip(plan.nodes(), states.split(), strict=True):
        own_keys = new_keys(tmp_path / "foreign") if state == "foreign" else keys
        with StateDirectory(plan.process_directory(node), own_keys) as directory:
            if state == "damaged":
                (directory.directory / STATE_FILE).write_bytes(b"no state")
            elif state != "none":
                incarnation = LEAP + 1 if state == "removed" else 1
                directory.save(SavedState(False, "a" * 40, "b" * 40, incarnation, registers={}).to_plain())
    assert choose_seed(plan) == (chosen or plan.seed)
