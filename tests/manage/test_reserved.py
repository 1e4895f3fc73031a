"""The manager's guards: reserved commands, the secrets of groups, and users that are revoked."""

from __future__ import annotations

from dataclasses import replace

import pytest

from manage import steps
from manage.group_secrets import make_secret, read_shared_secret, remove_secret
from manage.reserved_commands import is_reserved, without_reserved
from manage.settings import ManagerSettings
from manage.state import ManagerStateError
from manage.wire.faults import Fault
from node.acl.rules import Account, CommandCatalogue
from node.commands import all_commands
from router.commands import router_commands
from tests.manage.access import FIRST, SECOND, Managed
from tests.support.in_process import call, start_node
from tests.support.oracle import Ours

ROWS = [each for spec in all_commands() for each in spec.subcommands or (spec,)]


@pytest.mark.parametrize("rules", ["~* +@all", "~a +get (~* +@all)", "(+@admin ~*) (+@all) +config|get"])
def test_no_access_string_allows_a_reserved_command(rules):
    node = Ours()
    node.users.set_user("app", without_reserved(rules).split())
    user, registry = node.users.engine_user("app"), node.engine.registry
    denied = {
        row.name
        for row in ROWS
        if user.check(registry.get(row.name), [*row.name.encode().split(b"|"), *[b"1"] * 9])[0] == 1
    }
    assert denied == {row.name for row in ROWS if is_reserved(row)}
    assert {"config|get", "cluster|shape", "cluster|migrateslots", "follow|start", "migrate"} <= denied
    assert denied.isdisjoint({"client|list", "slowlog|get", "cluster|slots", "flushall"})


@pytest.mark.parametrize("cluster_mode", [False, True])
async def test_a_node_accepts_the_denials(nursery, tmp_path, cluster_mode):
    mode = "cluster-enabled" if cluster_mode else "replication-group"
    _, address = await start_node(nursery, tmp_path, f"{mode}=yes")
    rules = without_reserved("on ~a +@all (~b +@all)", cluster_mode=cluster_mode)
    assert await call(address, f"ACL SETUSER app {rules}") == b"OK"
    if cluster_mode:
        assert b"no permissions" in await call(address, "ACL DRYRUN app RELAY")


def test_a_router_can_read_the_denials():
    catalogue = CommandCatalogue(router_commands(all_commands()), lambda _: 0)
    assert (
        "cluster|shape"
        in Account("app").changed(without_reserved("").split(), catalogue).permissions[0].denied
    )


@pytest.mark.parametrize(
    "fields",
    [
        {"Engine": "memcached", "Passwords": [FIRST]},
        {"NoPasswordRequired": True, "AuthenticationMode": {"Type": "password"}},
        {"NoPasswordRequired": False, "AuthenticationMode": {"Type": "no-password-required"}},
        {"Passwords": [FIRST], "AuthenticationMode": {"Type": "password", "Passwords": [SECOND]}},
        {"Passwords": [FIRST], "AccessString": "on (+@all ~a))"},
    ],
)
def test_contradictory_fields_make_no_user(fields):
    manager = Managed()
    with pytest.raises(Fault):
        manager.add_user("app", **fields)
    assert not manager.reconciler.state.users


@pytest.fixture
def revoked():
    """A manager whose user `app` was deleted a moment ago, with the last observation of its group."""
    manager = Managed()
    manager.add_user("app", Passwords=[FIRST])
    manager.use_team("default", "app")
    manager.call("DeleteUser", UserId="app")
    reconciler = manager.reconciler
    return reconciler, reconciler.state.groups["prod"], reconciler.observed["prod"]


def test_a_revocation_does_not_wait_for_a_healthy_group(revoked):
    reconciler, group, observed = revoked
    reconciler.observed["prod"] = replace(observed, troubles=("a replica does not answer",))
    step = reconciler.next_step(group)
    assert step.users == {"app": None}
    reconciler.done(group, step=step, outcome=steps.StepOutcome("no majority"), now_s=0)
    assert reconciler.next_step(group) == step


def test_a_revocation_survives_a_restart_of_all_processes(revoked):
    reconciler, group, observed = revoked
    reconciler.observed["prod"] = replace(observed, launched=False, running=False, nodes={})
    start = reconciler.next_step(group)
    assert not start.is_first
    reconciler.done(group, step=start, outcome=steps.StepOutcome(), now_s=0)
    reconciler.observed["prod"] = observed
    assert reconciler.next_step(group).users == {"app": None}


def test_each_group_has_its_own_secret(tmp_path):
    settings = ManagerSettings(tmp_path, read_shared_secret(tmp_path, in_use=False))
    for name in ("a", "b"):
        make_secret(tmp_path, name)
    first = settings.secret_of("a")
    make_secret(tmp_path, "a")
    assert settings.secret_of("a") == first
    assert len({first, settings.secret_of("b"), settings.secret}) == 3
    assert settings.secret_of("older") == settings.secret
    remove_secret(tmp_path, "a")
    make_secret(tmp_path, "a")
    assert settings.secret_of("a") != first


def test_an_empty_secret_is_never_used(tmp_path):
    (tmp_path / "secret").touch()
    with pytest.raises(ManagerStateError, match="is empty"):
        read_shared_secret(tmp_path, in_use=True)
    made = read_shared_secret(tmp_path, in_use=False)
    assert len(made) == 64
    assert read_shared_secret(tmp_path, in_use=True) == made
