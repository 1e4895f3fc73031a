"""A running process takes parameters from its file as a restart would."""

import pytest

from node.config.config import Config, ConfigError, SetError


@pytest.fixture
def config(tmp_path):
    file = tmp_path / "node.conf"
    file.write_text("maxmemory 100\ntimeout 5\n")
    return Config.load(file, ["maxclients=77"])


def test_only_the_named_ones_change_and_a_deleted_line_means_the_default(config):
    config.file.write_text("maxmemory 200\nmaxclients 5\nloglevel debug\n")
    config.reload(["maxmemory", "timeout", "maxclients"], {})
    names = ("maxmemory", "timeout", "maxclients", "loglevel")
    assert [config.show(name) for name in names] == ["200", "0", "77", "notice"]


@pytest.mark.parametrize("is_set_before", [False, True])
def test_the_reset_of_a_setting_leads_to_the_new_file(config, is_set_before):
    setting = {"maxmemory": config.from_cluster("maxmemory", "900")}
    config.file.write_text("maxmemory 200\n")
    config.hold(setting if is_set_before else {})
    config.reload(["maxmemory"], {"maxmemory": "900"} if is_set_before else {})
    config.hold({} if is_set_before else setting)

    assert (config.integer("maxmemory"), config.from_cluster("maxmemory", None).value) == (900, 200)


@pytest.mark.parametrize(
    ("text", "name", "error"),
    [("timeout x", "timeout", ConfigError), ("port 1", "port", SetError), ("", "nosuch", SetError)],
)
def test_a_refusal_changes_nothing(config, text, name, error):
    config.file.write_text(f"maxmemory 200\n{text}\n")
    with pytest.raises(error, match=name):
        config.reload(["maxmemory", name], {})
    assert config.integer("maxmemory") == 100


def test_it_names_what_differs_from_the_file_but_no_setting(config):
    names = ["maxmemory", "timeout", "maxclients", "masterauth"]
    assert config.changed(names, {}) == []

    config.set_many([("masterauth", "typed"), ("maxmemory", "900"), ("timeout", "5")])
    assert config.changed(names, {"maxmemory": "900"}) == ["masterauth"]

    config.reload(["masterauth"], {})
    assert config.changed(names, {}) == ["maxmemory"]
