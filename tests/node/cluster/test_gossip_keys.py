"""node/cluster/gossip_keys.py: which key file a member uses in its next life."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from gossip.sealing import PLAIN
from node.cluster.gossip_keys import CHOICE_FILE, PARAMETER, ChosenKeyFile, restore_choice, watch_gossip_keys
from node.config.config import Config, StartError


def next_life(directory: Path, given: str) -> str:
    choice = ChosenKeyFile(directory, given)
    chosen = choice.of_last_run()
    choice.drop_outdated()
    return chosen


def test_the_last_word_counts(tmp_path: Path) -> None:
    assert next_life(tmp_path, "") == ""
    assert next_life(tmp_path, "/given") == "/given"
    ChosenKeyFile(tmp_path, "/given").keep("/chosen")
    assert next_life(tmp_path, "/given") == "/chosen"
    assert next_life(tmp_path, "/given") == "/chosen", "also in the life after"
    assert next_life(tmp_path, "/other") == "/other", "the command line has changed since"
    assert next_life(tmp_path, "/given") == "/given", "and what was chosen before that is over"


def test_a_choice_after_config_rewrite_survives(tmp_path: Path) -> None:
    for name in "ab":
        (tmp_path / name).write_text(name * 64)
        (tmp_path / name).chmod(0o600)
    (tmp_path / "conf").write_text(f"dir {tmp_path}\n")
    config = Config.load(tmp_path / "conf")
    service = SimpleNamespace(
        use_keys=lambda _keys: None, keyring=PLAIN, topology=SimpleNamespace(members=[0])
    )
    watch_gossip_keys(config, service, restore_choice(config))
    config.set_many([(PARAMETER, str(tmp_path / "a"))])
    config.rewrite()
    config.set_many([(PARAMETER, str(tmp_path / "b"))])
    restore_choice(restarted := Config.load(tmp_path / "conf"))
    assert restarted.text(PARAMETER) == str(tmp_path / "b")


def test_plain_messages_can_be_chosen_too(tmp_path: Path) -> None:
    ChosenKeyFile(tmp_path, "/given").keep("")
    assert next_life(tmp_path, "/given") == ""


def test_a_relative_name_is_found_from_elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    ChosenKeyFile(tmp_path, "").keep("keys")
    assert next_life(tmp_path, "") == str(tmp_path / "keys")


def test_a_choice_that_cannot_be_kept_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="would be forgotten"):
        ChosenKeyFile(tmp_path / "nowhere", "").keep("/chosen")


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", '{"given": ""}', "\udcff"])
def test_a_damaged_choice_does_not_mean_plain(tmp_path: Path, text: str) -> None:
    (tmp_path / CHOICE_FILE).write_text(text, errors="surrogateescape")
    with pytest.raises(StartError, match=rf"{CHOICE_FILE} cannot be read .* remove it"):
        next_life(tmp_path, "")
