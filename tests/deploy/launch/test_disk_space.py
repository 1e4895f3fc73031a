"""The free space that each save of a rolling restart needs."""

import pytest

from deploy.launch.disk_space import space_for_saves
from deploy.local.disk import bytes_in


@pytest.mark.parametrize("order", ["old first second", "first old second", "first second old"])
def test_first_snapshots_add_up_wherever_they_stand(tmp_path, order):
    (tmp_path / "old").write_bytes(b"x")
    sizes = {"old": 1, "first": 20, "second": 300}

    needs = space_for_saves({tmp_path / name: sizes[name] for name in order.split()})

    assert {path.name: each for path, each in needs} == {"old": 321, "first": 320, "second": 320}


def test_a_save_frees_its_old_file_unless_another_node_shares_it(tmp_path):
    alone, shared, link = (tmp_path / name for name in ("alone", "shared", "link"))
    alone.write_bytes(bytes(8192))
    shared.write_bytes(bytes(8192))
    link.hardlink_to(shared)

    needs = dict(space_for_saves({alone: 10, shared: 20, link: 30}))

    assert needs == {alone: 10, shared: 20, link: 30 + bytes_in(shared)}
