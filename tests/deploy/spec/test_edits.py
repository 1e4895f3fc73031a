"""What the edits of a file make of a cluster's settings."""

from random import Random

import pytest

from deploy.drop_in.preset import PRESET
from deploy.spec import edits
from deploy.spec.edits import describe_changes, overriding_keys
from deploy.spec.facts import FollowedFile
from deploy.spec.hiding import Stored, hiding_warnings
from deploy.spec.settings import SharedSettings
from node.acl.rules import Account, CommandCatalogue
from tests.support.seeds import seeds

LINES = (("save=", "save=1 1"), ("hz=5", "hz=7"), ("user=bob on", "user=bob off"), ("user=eve on",))
GUARDS = ("requirepass=old", "aclfile=/users", "user=default on #00 +@all", "user=default off nopass")


def recorded(lines, **marks):
    return FollowedFile("/redis.conf", SharedSettings(lines), **marks)


def follow_edits(settings, last, lines, typed=(), **facts):
    given = (SharedSettings(settings), last, SharedSettings(lines), SharedSettings(typed))
    return edits.follow_edits(*given, preset=PRESET, **facts)


def values(settings):
    return SharedSettings(settings).values


@pytest.mark.parametrize("seed", seeds(5))
def test_any_edits_end_where_a_first_start_would_begin(seed):
    rng, settings, earlier = Random(seed), (*SharedSettings.of(PRESET), "timeout=9"), []
    for _ in range(20):
        lines = [rng.choice(each) for each in LINES if rng.random() < 0.5]
        settings = follow_edits(settings, recorded(earlier), lines).settings
        assert values(settings) == PRESET | {"timeout": "9"} | values(lines)
        earlier = lines


@pytest.mark.parametrize(
    ("earlier", "lines", "value"),
    [
        ([], [], "7"),
        (["hz=5"], ["hz=5"], "7"),
        (["hz=5"], ["hz=6"], "6"),
        ([], ["hz=6"], "6"),
        (["hz=5"], [], None),
    ],
)
def test_a_set_holds_until_its_line_is_edited(earlier, lines, value):
    assert values(follow_edits([*earlier, "hz=7"], recorded(earlier), lines).settings).get("hz") == value


def test_a_rewritten_line_is_no_longer_overridden():
    record = recorded(["hz=5"], rewritten={"hz": "5"})
    assert follow_edits(["hz=7"], record, ["hz=5"]).settings == ("hz=5",)


def test_a_held_edit_takes_effect_once_nothing_holds_it():
    first = follow_edits(["requirepass=a"], recorded(["requirepass=a"]), [])
    second = follow_edits(first.settings, recorded(first.recorded), ["user=default on >b"])
    assert (first.settings, second.settings) == (("requirepass=a",), ("user=default on >b",))


@pytest.mark.parametrize("guard", GUARDS)
@pytest.mark.parametrize("lines", [[], ["requirepass="], ["user=default on nopass +@read"]])
def test_an_edit_never_drops_a_password(guard, lines):
    edited = follow_edits([guard], recorded([guard]), lines)
    assert values([guard]).items() <= values(edited.settings).items()
    assert edited.held.keys() == values([guard]).keys()


@pytest.mark.parametrize("guard", GUARDS)
def test_another_password_may_replace_it_and_is_not_shown(guard):
    edited = follow_edits([guard], recorded([guard]), ["requirepass=hush"])
    assert edited.settings == ("requirepass=hush",)
    assert "hush" not in str(list(describe_changes(values([guard]), values(edited.settings), PRESET)))


@pytest.mark.parametrize(
    "line", ["databases=32", "appendfilename=a.aof", "encryption-key-file=/key", "spread-databases=1"]
)
def test_what_finds_the_data_stays(line):
    assert follow_edits([line], recorded([line]), []).settings == (line,)


def test_settings_of_unknown_origin_are_named():
    settings = (*SharedSettings.of(PRESET), "masterauth=x", "hz=5", "timeout=9", "user=bob on")
    assert overriding_keys(SharedSettings(settings), SharedSettings(["hz=5"]), PRESET) == [
        "timeout",
        "user bob",
    ]


@pytest.mark.parametrize("seed", seeds(3))
def test_rules_are_held_exactly_if_they_would_let_anybody_in(seed):
    rng = Random(seed)
    for _ in range(200):
        rules = rng.choices(["on", "ON", "off", "nopass", "NOPASS", ">a", "resetpass", "reset"], k=4)
        described = Account("default").changed(rules, CommandCatalogue((), lambda _: 0)).describe().split()
        files = {"old": "default on >a", "new": " ".join(["default", *rules])}

        for old, new in ((f"user={files['old']}", f"user={files['new']}"), ("aclfile=old", "aclfile=new")):
            edited = follow_edits([old], recorded([old]), [new], default_in=files.get)
            assert bool(edited.held) == ({"on", "nopass"} <= set(described)), rules


FILES = {"has_snapshot": True, "has_log": True}


@pytest.mark.parametrize(
    ("old", "new", "stored", "hides"),
    [
        ("databases=32", "databases=16", {}, True),
        ("databases=16", "databases=4", {}, True),
        ("databases=4", "databases=16", {}, False),
        ("dbfilename=a", "dbfilename=", FILES, True),
        ("dbfilename=a", "dbfilename=", {}, False),
        ("dbfilename=a", "dbfilename=b", FILES, False),
        ("dbfilename=a", "dbfilename=b", FILES | {"follows_names": False}, True),
        ("appenddirname=a", "appenddirname=b", FILES | {"follows_names": False, "appendonly": "yes"}, True),
        ("appendonly=yes", "appendonly=no", FILES, False),
        ("appendonly=yes", "appendonly=no", FILES | {"is_snapshot_current": False}, True),
        ("appendonly=no", "appendonly=yes", {"has_snapshot": True}, False),
        ("appendonly=no", "appendonly=yes", FILES, True),
        ("appendonly=no", "appendonly=yes", FILES | {"appendonly": "yes"}, False),
    ],
)
def test_an_edit_that_hides_keys_is_held_and_such_an_option_is_named(old, new, stored, hides):
    stored = Stored(**stored)
    edited = follow_edits([old], recorded([old]), [new], stored=stored)
    assert edited.settings == (old if hides else new,)
    assert not follow_edits([old], recorded([old]), [], [new], stored=stored).held
    assert len(hiding_warnings(SharedSettings([old]), SharedSettings([new]), stored)) == hides
