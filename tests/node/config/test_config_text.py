"""Whatever a writer of configuration files is given, the next start reads the same."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from deploy.local.access.password import write_process_config
from deploy.local.access.secret_settings import move_secrets_to_file
from deploy.machines.layout import Layout
from deploy.machines.member_config import member_config
from manage.groups import configuration
from manage.state import AppliedConfig
from node.config.config import Config, ConfigError, SetError
from node.config.config_file import split_words
from node.config.config_text import as_word, quote
from node.config.redis_conf import EVERY_PARAMETER
from tests.support.oracle import Ours

AWKWARD = [
    *(each.encode() for each in " \t\r\n\0\"'\\#()ä\x85\xa0\xad\u2028\ufeff\U0010ffff"),
    *(b"\x80", b"\x85", b"\xa0", b"\xad", b"\xc2", b"\xe4", b"\xff", b"\\x41", b"\\X80", b"a", b"1"),
]
DATA = st.lists(st.sampled_from(AWKWARD) | st.binary(max_size=3), max_size=8).map(b"".join)
OK = b"+OK\r\n"


def text_of(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


def without_blanks(text: str) -> str:
    """The bytes around a blank may join to a character, even to another blank."""
    joined = text_of("".join(text.split()).encode("utf-8", "surrogateescape"))
    return text if joined == text else without_blanks(joined)


def loaded(text: str) -> Config:
    with tempfile.TemporaryDirectory() as place:
        (file := Path(place, "node.conf")).write_text(text)
        return Config.load(file)


@given(st.lists(DATA.map(text_of)))
def test_words_of_any_bytes_are_read_back(words):
    for write in (quote, as_word):
        line = " ".join(["name", *map(write, words)])
        assert line.isprintable()
        assert split_words(line) == ["name", *words]


@settings(max_examples=30)
@given(DATA.map(text_of), st.sampled_from(["utf-8", "utf-8-sig"]), st.booleans())
@example("two  spaces ", "utf-8", False)
@example("5 5", "utf-8", True)
def test_a_rewrite_keeps_each_parameter_that_takes_the_value(value, encoding, includes):
    with tempfile.TemporaryDirectory() as place:
        (included := Path(place, "more.conf")).write_text("save 1 1\nrequirepass old\n")
        (file := Path(place, "node.conf")).write_text(f"hz 9\n{f'include {included}' * includes}", encoding)
        config = Config.load(file)
        for parameter in EVERY_PARAMETER:
            try:
                config.set_many([(parameter.name, value)])
            except SetError:
                continue
        for _ in range(2):
            config.rewrite()
            assert Config.load(file)._values == config._values


def test_each_default_can_be_written():
    names = [each.name for each in EVERY_PARAMETER]
    assert loaded("\n".join(Config().lines(names)))._values == Config()._values


@pytest.mark.parametrize(
    ("name", "value"), [("replicaof", "a b 1"), ("requirepass", "x" * (1 << 20))], ids=len
)
def test_a_rewrite_that_could_not_be_read_leaves_the_file(tmp_path, name, value):
    (file := tmp_path / "node.conf").write_text("hz 9\n")
    config = Config.load(file)
    config.record(name, value)
    with pytest.raises((ConfigError, OSError), match=r"cannot hold|no process would read"):
        config.rewrite()
    assert file.read_text() == "hz 9\n"


@settings(max_examples=40)
@given(DATA.map(text_of).filter(bool))
@example("\udcc2\t\udca1")  # without the tab, these bytes are one character
def test_the_files_of_setup_up_and_the_manager_hold_any_password_and_pattern(value):
    user = f"bob on ~{without_blanks(value)} +get"
    member = Layout({"h": "z"}).members({"h": "10.0.0.1"})[1]
    texts = [
        member_config(member, [member.address], value, Config.load(None, [f"user={user}"])),
        configuration(AppliedConfig({}, {"bob": user[4:]}, [], False), "s", "", {"requirepass": value}),
    ]
    with tempfile.TemporaryDirectory() as place:
        move_secrets_to_file(["--set", f"requirepass={value}", "--set", f"user={user}"], Path(place))
        texts.append(Path(place, "secrets.conf").read_text())
        assert Config.load(write_process_config(Path(place), value)).text("requirepass") == value
    for config in map(loaded, texts):
        assert config.text("requirepass") == value
        assert user in config.user_lines


@pytest.mark.extended
@settings(max_examples=10)
@given(st.lists(DATA, min_size=10, max_size=10), st.booleans())
@example([b"o'brien", b"\xac\xed", b'"a\\"b"', b'"a)"'], False)
@example([b"o'brien", b"\xac\xed", b'"a\\"b"', b'"a)"'], True)
def test_users_of_any_bytes_are_the_same_after_a_restart(values, in_aclfile):
    with tempfile.TemporaryDirectory() as place:
        (users := Path(place, "users.acl")).touch()
        (file := Path(place, "node.conf")).write_text(f"aclfile {users}" * in_aclfile)
        node = Ours(file=file)
        for value in values:
            word = without_blanks(text_of(value).replace("\0", "")).encode("utf-8", "surrogateescape")
            for rule in (b">" + value, b"~" + value, b"&" + value, b"(~%b +get)" % value, b"+get|" + word):
                node.call(b"ACL", b"SETUSER", b"u" + value, rule)
                node.call(b"ACL", b"SETUSER", b"all", rule)
        reply = node.call(b"ACL", b"SAVE") if in_aclfile else node.call(b"CONFIG", b"REWRITE")
        assert reply == OK
        assert Ours(file=file).users.lines() == node.users.lines()


def test_a_rewrite_saves_changes_of_included_users_and_copies_no_others(tmp_path):
    (users := tmp_path / "users.conf").write_text('user a on >p +get\nuser b on ">two words"\nuser c on\n')
    (file := tmp_path / "node.conf").write_text(f"include {users}\n")
    for rule in (b"+set", b"+del"):
        node = Ours(file=file)
        assert node.call(b"AUTH", b"b", b"two words") == OK
        node = Ours(file=file)
        assert node.call(b"ACL", b"SETUSER", b"a", rule) == node.call(b"CONFIG", b"REWRITE") == OK
        assert Ours(file=file).users.lines() == node.users.lines()
    assert [line.split()[1] for line in file.read_text().splitlines() if line.startswith("user")] == ["a"]
    assert "included line for the user a is ignored" in Config.load(file).ignored()[0]
    node.call(b"ACL", b"DELUSER", b"c")
    assert b"'c' would return" in node.call(b"CONFIG", b"REWRITE")
    users.write_text(users.read_text().replace("user c on\n", ""))
    assert node.call(b"CONFIG", b"REWRITE") == OK
    assert Ours(file=file).users.lines() == node.users.lines()


@pytest.mark.parametrize("words", [(b"",), (b"u", b"+select|a b")])
def test_a_user_that_no_line_can_hold_stops_the_rewrite(tmp_path, words):
    (file := tmp_path / "node.conf").touch()
    node = Ours(file=file)
    assert node.call(b"ACL", b"SETUSER", *words) == OK
    assert b"cannot hold" in node.call(b"CONFIG", b"REWRITE")


def test_a_rewrite_keeps_a_password_of_default_that_requirepass_once_gave(tmp_path):
    (users := tmp_path / "users.conf").write_text("user default on ~* &* +@all\n")
    (file := tmp_path / "node.conf").write_text(f"requirepass p0\ninclude {users}\n")
    node = Ours(file=file)
    for line in (
        b"AUTH p0",
        b"CONFIG SET requirepass p1",
        b"ACL SETUSER default resetpass >p0",
        b"CONFIG REWRITE",
    ):
        assert node.call(*line.split()) == OK
    assert Ours(file=file).call(b"AUTH", b"p0") == OK
