"""Which login and which bus key the members of a local cluster get."""

import pytest

from client.login import MEMBER_USER
from deploy.local.access.password import own_config
from deploy.local.bus_key import bus_key_file, make_bus_key
from deploy.local.record import ClusterRecord
from deploy.spec.facts import Decided
from deploy.spec.member_login import (
    changes_beside_login,
    keeping_login,
    locks_members_out,
    with_member_login,
)
from deploy.spec.settings import SharedSettings
from tests.support.specs import facts_of

OWN = SharedSettings((f"masteruser={MEMBER_USER}", "masterauth=own"))
OF_REDIS = ("masteruser=repl", "masterauth=x")


def plan_of(directory, settings):
    return ClusterRecord(1, 1, 7000, 6379, settings=SharedSettings(settings)).plan(directory)


def with_login(plan, lines=(), password="n" * 64):
    return with_member_login(plan, SharedSettings(lines), Decided(), password)


@pytest.mark.parametrize(
    "lines",
    [
        (),
        ("requirepass=x",),
        ("requirepass=x", "masterauth=x"),
        ("primaryauth=x",),
        ("user=default off",),
        OF_REDIS,
    ],
)
def test_every_start_gives_a_login_and_the_next_keeps_it(tmp_path, lines):
    settings, _ = with_login(plan_of(tmp_path, lines), lines)
    config = plan_of(tmp_path, settings).config
    assert (config.text("masteruser"), len(config.text("masterauth"))) == (MEMBER_USER, 64)

    assert with_login(plan_of(tmp_path, settings), lines, "other") == (settings, "")
    assert keeping_login(SharedSettings(lines), settings).values == settings.values


@pytest.mark.parametrize("typed", [OF_REDIS, ("masteruser=",)])
def test_a_typed_masteruser_wins(tmp_path, typed):
    assert with_login(plan_of(tmp_path, typed)) == (typed, "")


def test_a_managing_program_keeps_its_login_and_gets_a_bus_key(tmp_path):
    own_config(tmp_path).write_text("masteruser mine\nmasterauth x\nrequirepass y\n")
    plan = plan_of(tmp_path, ())
    assert with_login(plan) == ((), "")

    make_bus_key(plan, facts_of())
    assert bus_key_file(tmp_path).exists()


@pytest.mark.parametrize(
    ("changes", "is_in_file", "is_taken"),
    [
        (("masterauth=new",), False, False),
        (("masteruser=mine",), False, False),
        (OF_REDIS, False, True),
        (OF_REDIS, True, False),
        ((f"masteruser={MEMBER_USER}", "masterauth=new"), True, True),
    ],
)
def test_another_login_is_taken_whole_or_reported(changes, is_in_file, is_taken):
    kept, note = changes_beside_login(SharedSettings(changes), OWN, SharedSettings(changes * is_in_file))
    assert (kept, "are ignored" in note) == ((changes, False) if is_taken else ((), True))


def test_only_members_with_the_clients_login_depend_on_default():
    assert locks_members_out(SharedSettings(), SharedSettings(("user=default off", "user=a on"))) == [
        "user default"
    ]
    assert locks_members_out(OWN, OWN.then("user=default off")) == []


@pytest.mark.parametrize(
    ("settings", "has_key"),
    [((), True), (("requirepass=x",), True), (("requirepass=x", "gossip-key-file="), False)],
)
def test_every_cluster_gets_a_bus_key_unless_its_owner_chooses(tmp_path, settings, has_key):
    settings = (*settings, *OWN)
    make_bus_key(plan_of(tmp_path, settings), facts_of())
    assert bus_key_file(tmp_path).exists() == has_key
