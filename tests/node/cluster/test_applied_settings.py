"""Which value a member uses: its configuration's, the cluster's, or a local one."""

from __future__ import annotations

from dataclasses import replace

import pytest

from client.inspection.node_view import QUESTIONS
from gossip.settings_register import NAMESPACES_ROW, NO_SETTINGS, SETTINGS_REGISTER, Settings
from gossip.topology import ShardView, is_shard_register
from gossip.votes import MessageError
from node.cluster.applied_settings import AppliedSettings
from node.config.cluster_parameters import (
    _SHOWN_CHARACTERS_MAX,
    VALUE_BYTES_MAX,
    compared_values,
    shared_values,
    why_not_shared,
)
from node.config.config import Config, ConfigError, SetError
from node.config.redis_conf import BY_ANY_NAME, EVERY_PARAMETER
from node.config.redis_defaults import differing_defaults
from node.server import Node
from tests.support.views import topology_of


class Member:
    def __init__(self, *settings, file=None):
        self.config = Config.load(file, settings)
        self.applied = AppliedSettings(self.config)

    def hear(self, settings, members="abc"):
        return self.applied.follow(replace(topology_of({}, (), free=members), settings=settings))

    def decide(self, **values):
        self.hear(self.applied.decided.changed(values))

    def refuse(self, name, when):
        def check(_value):
            if when():
                raise ValueError("not here")

        self.config.on_change(name, check, now=False)


def test_every_parameter_is_shared_or_refused_by_its_name():
    for name, parameter in BY_ANY_NAME.items():
        text = parameter.kind.show(parameter.default)
        if why := why_not_shared(parameter):
            with pytest.raises(SetError, match=f"^{name.upper()}: it cannot be set for a whole cluster"):
                shared_values([(name.upper(), text)], {})
            assert ". " in why, "it says what to do instead"
            continue
        member = Member()
        stored = NO_SETTINGS.changed(shared_values([(name.upper(), text)], {}))
        member.hear(Settings.from_data(stored.to_data()))
        assert member.applied.refused == {}
        assert (member.config.held(parameter.name).source, member.config.show(name)) == ("cluster", text)


def test_no_secret_file_address_or_parameter_of_the_start_is_shared():
    shared = [each for each in EVERY_PARAMETER if not why_not_shared(each)]
    assert [each.name for each in shared if each.secret or each.hidden or not each.runtime] == []
    endings = ("-file", "-dir", "-port", "-ip", "-cpulist", "-pass")
    assert [each.name for each in shared if each.name.endswith(endings) or "announce" in each.name] == []


@pytest.mark.parametrize(
    ("pairs", "text"),
    [
        ([("nonesuch", "1")], "unknown"),
        ([("hz", "1"), ("HZ", "2")], "duplicate"),
        ([("hz", "many")], "integer"),
        ([("memcached-nodes", "a:1 " * VALUE_BYTES_MAX)], "at most"),
        ([("rename-commands", "keys blocked CONFIG blocked")], "nobody could reset it"),
        *(([("rename-commands", f"{words[0]} blocked")], "nobody could reset it") for words in QUESTIONS),
    ],
)
def test_bad_values_are_refused_before_any_vote(pairs, text):
    with pytest.raises(SetError, match=text):
        shared_values(pairs, {})


def test_a_refusal_tells_an_unknown_name_and_names_the_first_needed_command():
    with pytest.raises(SetError) as refusal:
        shared_values([("nonesuch", "1")], {})
    assert refusal.value.unknown
    with pytest.raises(SetError, match="without CONFIG"):
        shared_values([("rename-commands", "info a config b")], {})


def test_a_value_may_be_as_long_as_the_limit_and_any_other_may_name_a_command():
    for value in ("x" * VALUE_BYTES_MAX, "config"):
        assert shared_values([("tls-ciphers", value)], {}) == {"tls-ciphers": value}


def test_info_hides_new_names_of_commands_and_long_values():
    def shown(setting):
        return compared_values(Config.load(None, [setting]))

    assert shown("rename-commands=keys a ping b") == shown("rename-commands=keys c ping d")
    assert shown("rename-commands=keys a ping b") != shown("rename-commands=keys a echo b")
    lengths = (_SHOWN_CHARACTERS_MAX, _SHOWN_CHARACTERS_MAX + 1)
    assert ["=#" in shown(f"tls-ciphers={'x' * length}") for length in lengths] == [False, True]


def test_the_cluster_overrides_the_file_and_a_local_value_lasts_until_the_next_decision():
    member = Member("timeout=1")
    member.config.set_many([("timeout", "2")])
    seen = []
    three, reset = {"timeout": "3"}, {"timeout": None}
    for step in (three, "4", {"hz": "20"}, three, "5", reset, "6", reset):
        member.decide(**step) if isinstance(step, dict) else member.config.set_many([("timeout", step)])
        seen.append(member.config.integer("timeout"))
    assert seen == [3, 4, 4, 3, 5, 1, 6, 1]


def test_rewrite_writes_local_values_only_and_a_reset_returns_to_what_it_wrote(tmp_path):
    file = tmp_path / "node.conf"
    file.write_text("timeout 1\nhz 11\n")
    member = Member(file=file)
    member.decide(timeout="2", hz="12")
    member.config.set_many([("hz", "13")])
    member.config.rewrite()
    assert file.read_text() == "timeout 1\nhz 13\n"
    member.decide(timeout=None, hz=None)
    assert (member.config.integer("timeout"), member.config.integer("hz")) == (1, 13)


def test_a_new_limit_of_the_container_waits_behind_the_clusters_setting():
    member = Member("maxmemory=100")
    member.decide(maxmemory="200")
    assert not member.config.reconfigure("maxmemory", 300)
    assert member.config.integer("maxmemory") == 200
    member.decide(maxmemory=None)
    assert member.config.integer("maxmemory") == 300


def test_output_limits_that_the_cluster_never_named_stay_each_members_own():
    name = "client-output-buffer-limit"
    member = Member(f"{name}=replica 7 7 7")
    first = shared_values([(name, "pubsub 1 1 1")], {})
    member.decide(**shared_values([(name, "normal 2 2 2")], first))
    assert member.config.show(name) == "normal 2 2 2 slave 7 7 7 pubsub 1 1 1"


def test_a_member_takes_all_of_a_command_or_none_and_tries_again_later():
    member, broken = Member(), [True]
    member.refuse("hz", lambda: broken)
    member.hear(NO_SETTINGS.changed({"maxclients": "50"}).changed({"timeout": "5", "hz": "20"}))
    assert (member.config.integer("maxclients"), member.config.integer("timeout")) == (50, 0)
    assert member.applied.refused == {"hz": "not here", "timeout": "hz: not here"}
    broken.clear()
    member.decide(maxclients="60")
    assert (member.applied.refused, member.config.integer("timeout")) == ({}, 5)


def test_a_late_member_applies_settings_that_depend_on_later_ones():
    member = Member()
    config = member.config
    member.refuse("write-durability", lambda: not config.flag("appendonly"))
    member.refuse("hz", lambda: True)
    decided = NO_SETTINGS.changed({"write-durability": "fsync"}).changed({"appendonly": "yes"})
    member.hear(decided.changed({"hz": "20"}))
    assert (config.text("write-durability"), list(member.applied.refused)) == ("fsync", ["hz"])


def test_settings_of_a_newer_version_are_reported_and_the_others_applied():
    member = Member()
    member.hear(NO_SETTINGS.changed({"new": "1", "zone": "a", "timeout": "5"}).changed({"hz": "fast"}))
    assert sorted(member.applied.refused) == ["hz", "new", "zone"]
    assert (member.config.integer("timeout"), member.config.text("zone")) == (5, "")


def test_a_removed_member_keeps_the_settings_until_it_joins_another_cluster():
    member = Member()
    member.decide(timeout="5")
    member.hear(NO_SETTINGS, members="a")
    assert member.config.integer("timeout") == 5
    member.hear(NO_SETTINGS)
    assert member.config.integer("timeout") == 0


def test_the_register_holds_any_bytes_and_is_an_empty_shard_to_older_members():
    settings = NO_SETTINGS.changed({"a": "\udcff", "b": None})
    assert Settings.from_data(settings.to_data()) == settings
    assert ShardView.from_data("settings", settings.to_data()) == ShardView("settings")
    assert not is_shard_register(SETTINGS_REGISTER)
    assert Settings.from_data(ShardView("settings", epoch=9).to_data()) == NO_SETTINGS  # after their recovery
    for wrong in ("", {"revision": 1}, {"revision": 1, "settings": [("a", "text", 1)]}):
        with pytest.raises(MessageError):
            Settings.from_data(wrong)


def test_info_shows_what_differs_from_the_defaults_and_nothing_confidential():
    config = Config.load(
        None, ["save=60 1", "hz=20", "requirepass=x", "rename-commands=keys hidden", "zone=a"]
    )
    shown = dict(each.split("=") for each in compared_values(config).split(","))
    assert shown.keys() == {"save", "rename-commands"}
    assert (shown["save"], shown["rename-commands"][0]) == ("60%201", "#")


def test_the_log_names_each_change_but_no_confidential_value(caplog):
    caplog.set_level("INFO")
    Member().decide(**{"timeout": "5", "rename-commands": "keys hush"})
    assert ("timeout is '5'" in caplog.text, "rename-commands is" in caplog.text) == (True, True)
    assert "hush" not in caplog.text


def test_a_start_does_not_warn_of_a_default_that_a_setting_replaces():
    member = Member("maxmemory=1gb")
    assert len(list(differing_defaults(member.config))) == 1
    member.decide(**{"maxmemory-policy": "noeviction"})
    assert list(differing_defaults(member.config)) == []


def test_rewrite_refuses_a_file_that_would_not_start_without_a_setting(tmp_path):
    file = tmp_path / "node.conf"
    file.write_text("cluster-enabled yes\n")
    member = Member(file=file)
    with Node(member.config).persistence.before_loading():
        member.decide(appendonly="yes")
        member.config.set_many([("write-durability", "fsync")])
        with pytest.raises(ConfigError, match="CONFIG SET appendonly yes"):
            member.config.rewrite()
        member.config.set_many([("appendonly", "yes")])
        member.config.rewrite()
    assert Node(Config.load(file)).config.text("write-durability") == "fsync"


def test_a_member_says_whether_the_settings_are_new_also_if_it_is_alone():
    member, settings = Member(), NO_SETTINGS.changed({"hz": None})
    assert [member.hear(settings, "a") for _ in range(2)] == [True, False]
    assert [member.applied.decides(name) for name in ("hz", "timeout")] == [True, False]


def test_in_another_cluster_a_member_has_its_own_values_again(caplog):
    caplog.set_level("INFO")
    member = Member("hz=15")
    member.decide(hz="20", nonesuch=None)
    member.refuse("timeout", lambda: True)
    member.hear(NO_SETTINGS.changed({"timeout": "5"}))
    assert (member.config.integer("hz"), member.applied.refused) == (15, {"timeout": "not here"})
    assert [each for each in caplog.messages if each.startswith("hz")] == [
        "hz is '20' by the cluster's setting; it was '15'",
        "hz is '15' without a cluster's setting; it was '20'",
    ]
    assert "nonesuch" not in caplog.text
    member.config.hold({"hz": member.config.from_cluster("hz", "30")})
    member.hear(NO_SETTINGS.changed({}))
    assert member.config.integer("hz") == 30  # it has forgotten the first cluster's setting


def test_namespaces_that_a_member_cannot_read_are_reported():
    def cannot_read(text):
        raise ValueError(f"what is {text}?")

    member = Member()
    member.applied.on_namespaces = cannot_read
    member.decide(**{NAMESPACES_ROW: "this", "hz": "20", "timeout": None})
    assert member.applied.refused == {NAMESPACES_ROW: "what is this?"}
    assert member.applied.decided.values() == {"hz": "20"}
