"""Configuration files as editors and systems write them: they read alike, and stay what they are."""

import errno
import os
import stat
from collections.abc import Callable
from pathlib import Path

import pytest

from node.config.config import Config, ConfigError

TEXT = "# Größe\nport 7001\nzone 'Zürich'\n\ntimeout 10\n"
MARK = b"\xef\xbb\xbf"
WAYS: dict[str, Callable[[str], bytes]] = {
    "plain": str.encode,
    "with a mark": lambda text: MARK + text.encode(),
    "of Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "of old Macs": lambda text: text.replace("\n", "\r").encode(),
    "with a comment in a code page": lambda text: "# Größe\n".encode("cp1252") + text.encode(),
    "with a page break and a separator": lambda text: text.encode() + "# a\x0cb\u2028c\x85d\n".encode(),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_file_reads_and_is_rewritten_in_its_own_way(tmp_path: Path, way: str) -> None:
    file = tmp_path / "node.conf"
    file.write_bytes(WAYS[way](TEXT))
    config = Config.load(file)
    assert (config.integer("port"), config.text("zone"), config.integer("timeout")) == (7001, "Zürich", 10)
    config.set_many([("timeout", "33")])
    config.rewrite()
    assert file.read_bytes() == WAYS[way](TEXT.replace("10", "33")).removeprefix(MARK)
    assert Config.load(file).integer("timeout") == 33


def test_files_that_were_put_together_have_marks_in_the_middle(tmp_path: Path) -> None:
    file = tmp_path / "node.conf"
    file.write_bytes(TEXT.encode() + MARK + b"hz 20")
    assert Config.load(file).integer("hz") == 20


@pytest.mark.parametrize(
    ("data", "says"),
    [
        (TEXT.encode("utf-16"), "node.conf: not UTF-8 text, perhaps UTF-16: save it as UTF-8"),
        (TEXT.encode("utf-16-be"), "node.conf: not UTF-8 text, perhaps UTF-16"),
        (b"port 1\nzone \0\n", "node.conf: not UTF-8 text"),
        (b"port 1\nzone Z\xfcrich\n", "node.conf:2: not UTF-8 text"),
        (b"port 7001 # mine\n", "node.conf:1: a comment needs a line of its own"),
        (b"#" * (1 << 20) + b"\n", "node.conf: longer than"),
    ],
)
def test_what_is_no_such_text_is_refused_by_name(tmp_path: Path, data: bytes, says: str) -> None:
    file = tmp_path / "node.conf"
    file.write_bytes(data)
    with pytest.raises(ConfigError) as caught:
        Config.load(file)
    assert says in str(caught.value)


def test_a_rewritten_file_keeps_permissions_and_links(tmp_path: Path) -> None:
    file, link = tmp_path / "real.conf", tmp_path / "link.conf"
    file.write_text("timeout 10\n")
    file.chmod(0o640)
    if os.geteuid() == 0:
        os.chown(file, 12345, 54321)
    before = file.stat()
    link.symlink_to(file)
    config = Config.load(link)
    config.set_many([("timeout", "33")])
    config.rewrite()
    assert link.is_symlink()
    assert file.read_text() == "timeout 33\n"
    after = file.stat()
    assert stat.S_IMODE(after.st_mode) == 0o640
    assert (after.st_uid, after.st_gid) == (before.st_uid, before.st_gid)


@pytest.mark.parametrize(("is_ours", "mode"), [(True, 0o640), (False, 0o600)])
def test_without_chown_only_the_files_own_group_keeps_its_rights(tmp_path, monkeypatch, is_ours, mode):
    def refuse(*_):
        raise PermissionError(errno.EPERM, "Operation not permitted")

    file = tmp_path / "redis.conf"
    file.write_text("timeout 10\n")
    file.chmod(0o640)
    if not is_ours:
        others = {4343} if os.geteuid() == 0 else set(os.getgroups()) - {file.stat().st_gid}
        os.chown(file, -1, min(others) if others else pytest.skip("this user has only one group"))
    monkeypatch.setattr(os, "chown", refuse)  # root is never refused

    config = Config.load(file)
    config.set_many([("timeout", "33")])
    config.rewrite()
    assert (file.read_text(), stat.S_IMODE(file.stat().st_mode)) == ("timeout 33\n", mode)
