"""The stages of the secrets in a cluster's directory."""

import pytest

from deploy.apply.access import access_in
from deploy.apply.cluster_file import read_cluster_file
from deploy.apply.facts import GOSSIP_KEY, PASSWORD
from deploy.apply.host_files import host_folders, write_hosts
from deploy.apply.rotation import Rotation, gossip_keys, unfinished_rotations
from deploy.local.access.password import read_password, write_password
from deploy.spec.plan import PlanError


def written(folder, more=""):
    (folder / "cluster.toml").write_text(f'machines = ["10.0.0.1"]\nshards = 1\nreplicas = 0\n{more}')
    file = read_cluster_file(folder / "cluster.toml")
    write_hosts(file, file.directory)
    return file


def begin(file, rotation):
    rotation.begin(file.directory, access_in(file.directory).config)
    write_hosts(file, file.directory)


def passwords(file):
    return read_password(file.directory), read_password(file.directory, "old-password")


def test_a_password_rotates_once_however_often_the_command_runs(tmp_path):
    file = written(tmp_path)
    (first, _), digests = passwords(file), host_folders(file.directory)["10.0.0.1"].digests

    begin(file, Rotation(PASSWORD))
    second, old = passwords(file)
    begin(file, Rotation(PASSWORD))
    assert (passwords(file), old, second != first) == ((second, first), first, True)
    assert "--retire-password" in unfinished_rotations(file.directory)[0]

    begin(file, Rotation(retires=True))
    assert (passwords(file), unfinished_rotations(file.directory)) == ((second, ""), [])
    assert host_folders(file.directory)["10.0.0.1"].digests == digests


def test_the_user_can_choose_the_new_password(tmp_path):
    file = written(tmp_path)
    first, _ = passwords(file)
    write_password(file.directory, "chosen")

    begin(file, Rotation(PASSWORD))
    assert passwords(file) == ("chosen", first)


def test_a_password_that_would_have_no_effect_or_lock_the_members_out_is_refused(tmp_path):
    file = written(tmp_path, '[parameters]\nuser = ["default on >own ~* +@all"]')
    with pytest.raises(PlanError, match="change them there"):
        begin(file, Rotation(PASSWORD))

    (file.directory / "member-password").unlink()
    with pytest.raises(PlanError, match="their own login"):
        begin(written(tmp_path), Rotation(PASSWORD))


def test_the_gossip_key_takes_three_stages_and_each_run_goes_on(tmp_path):
    file = written(tmp_path)
    (old,) = gossip_keys(file.directory).ids

    stages = []
    for _ in range(2):
        begin(file, Rotation(GOSSIP_KEY))
        stages.append(gossip_keys(file.directory).ids)
        assert unfinished_rotations(file.directory)
        assert not Rotation().advance(file.directory)
        assert Rotation(GOSSIP_KEY).advance(file.directory)

    (new,) = gossip_keys(file.directory).ids
    assert (stages, new != old) == ([(old, new), (new, old)], True)
    assert not Rotation(GOSSIP_KEY).advance(file.directory)
