"""A restore gives users exactly the backup's rights, and applies no setting that costs keys."""

from unittest.mock import AsyncMock, Mock

import pytest

from client.errors import Failed
from client.inspection.discovery import members_at
from client.login import Login, log_in_as
from deploy.advice.parameter_checks import check_parameters
from deploy.backups import users_and_settings as module
from deploy.backups.backup import save
from deploy.backups.backup_files import BackupSource, find_source
from deploy.backups.users_and_settings import apply_state, check_users_last, missing_state, name_left_out
from node.backups.cluster_state import ClusterState
from tests.node.follow.clusters import start_ours
from tests.support.in_process import call, pipeline, start_node


@pytest.fixture
async def node(nursery, tmp_path):
    return (await start_node(nursery, tmp_path))[1]


@pytest.fixture
async def member(nursery, tmp_path):
    return (await start_ours(nursery, tmp_path, 1)).address


async def backup_of(address, tmp_path):
    await save(address, tmp_path / "saved", Mock())
    return find_source([tmp_path / "saved"])


def notes_of(reporter) -> str:
    return "\n".join(each.args[0] for each in reporter.note.call_args_list)


async def test_a_user_loses_the_rights_and_passwords_that_it_got_after_the_backup(node, tmp_path):
    await pipeline(node, "ACL SETUSER shop on >old ~a +get (~b +set)", "ACL SETUSER same on >pw")
    source = await backup_of(node, tmp_path)
    await call(node, "ACL SETUSER later on >pw +get")
    before = await call(node, "ACL LIST")
    await call(node, "ACL SETUSER shop >leaked ~* &* +@all (~c +del)")
    state = await missing_state(node, source)
    assert list(state.users) == ["shop"]
    await apply_state(node, state, reporter := Mock())
    assert await call(node, "ACL LIST") == before
    assert notes_of(reporter) == "restored the user shop"


async def test_neither_the_own_login_nor_a_refused_user_keeps_the_others_out(node):
    await call(node, "ACL SETUSER admin on >pw ~* +@all")
    log_in_as(Login(user="admin", password="pw"))
    state = ClusterState({"admin": "off", "bad": "+nonsense", "shop": "on >pw"})
    with pytest.raises(Failed, match="but not the user bad"):
        await apply_state(node, state, reporter := Mock())
    assert await pipeline(node, "AUTH admin pw", "AUTH shop pw") == [b"OK", b"OK"]
    assert "admin stays as it is" in notes_of(reporter)


async def test_a_default_user_that_has_become_wider_is_named(node, tmp_path):
    await call(node, "ACL SETUSER default -flushall")
    source = await backup_of(node, tmp_path)
    name_left_out(await missing_state(node, source), source, reporter := Mock())
    assert not notes_of(reporter)
    await call(node, "ACL SETUSER default +@all")
    name_left_out(await missing_state(node, source), source, reporter)
    assert notes_of(reporter).endswith("-flushall")


async def test_users_that_cannot_be_listed_count_as_missing(node, tmp_path):
    await call(node, "ACL SETUSER shop on >pw")
    source = await backup_of(node, tmp_path)
    await call(node, "ACL SETUSER default -acl")
    name_left_out(await missing_state(node, source), source, reporter := Mock())
    assert "users are not restored: shop" in notes_of(reporter)


async def test_only_the_settings_that_differ_are_restored(member, tmp_path):
    await call(member, "GRAPEVINE CONFIG SET timeout 777 slowlog-max-len 7")
    source = await backup_of(member, tmp_path)
    await call(member, "GRAPEVINE CONFIG SET timeout 888")
    await apply_state(member, await missing_state(member, source), reporter := Mock())
    assert await call(member, "CONFIG GET timeout") == [b"timeout", b"777"]
    assert notes_of(reporter).startswith("restored the settings timeout")
    with pytest.raises(Failed, match="but not the settings timeout"):
        await apply_state(member, ClusterState(settings={"timeout": "never"}), reporter)


async def test_a_setting_that_would_evict_is_left_out(member):
    await pipeline(member, "CONFIG SET maxmemory-policy allkeys-lru", "SETRANGE large 6000000 x")
    state = ClusterState({"bad": "+nonsense"}, {"maxmemory": "5000000", "timeout": "777"})
    with pytest.raises(Failed, match=r"but not the user bad.*the setting maxmemory=5000000"):
        await apply_state(member, state, Mock())
    assert await pipeline(member, "CONFIG GET timeout", "DBSIZE") == [[b"timeout", b"777"], 1]


async def test_a_limit_is_judged_with_the_policy_that_comes_with_it(member):
    await pipeline(member, "CONFIG SET maxmemory-policy noeviction", "SETRANGE large 6000000 x")
    members = await members_at(member)
    tight = {"maxmemory": str(members[member].data_bytes * 102 // 100)}
    assert await check_parameters(members, tight)

    await apply_state(member, ClusterState(settings=tight | {"maxmemory-policy": "allkeys-lru"}), Mock())
    assert await call(member, "CONFIG GET maxmemory") == [b"maxmemory", tight["maxmemory"].encode()]


async def test_a_drop_in_gets_the_harmless_settings_and_the_users_into_its_file(member, monkeypatch):
    monkeypatch.setattr(module, "member_with_file", Mock(return_value=member))
    monkeypatch.setattr(module, "write_to_file", write_to_file := AsyncMock())
    await check_users_last(member, {"shop": "on"})

    await apply_state(member, ClusterState({"shop": "on"}, settings={"timeout": "777"}), Mock())
    monkeypatch.setattr(module, "check_parameters", AsyncMock(return_value=["it evicts"]))
    with pytest.raises(Failed, match="it evicts"):
        await apply_state(member, ClusterState(settings={"maxmemory": "1"}), Mock())
    assert [each.args[1:] for each in write_to_file.call_args_list] == [({}, ["shop"]), ({"timeout": "777"},)]


async def test_a_drop_in_with_an_aclfile_gets_no_users(member, monkeypatch):
    monkeypatch.setattr(module, "member_with_file", Mock(return_value=member))
    monkeypatch.setattr(module, "parameters", AsyncMock(return_value={"aclfile": "/users.acl"}))
    await check_users_last(member, {})
    with pytest.raises(Failed, match=r"/users.acl, so nothing was changed.*\nuser shop on"):
        await check_users_last(member, {"shop": "on"})


async def test_the_file_of_another_server_has_no_users_or_settings():
    assert await missing_state(None, BackupSource("dump.rdb", ())) == ClusterState()
