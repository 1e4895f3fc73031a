"""encryption-key-file: nothing readable on the disk, keys that change, files that do not open."""

from __future__ import annotations

import secrets
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from node.engine.requests.reply import Status
from tests.node.persistence.parts import Lasting, write_everything
from tests.support.live_files import read_files
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
OK = Status(b"OK")
SECRET = b"what nobody may read"


@pytest.fixture
def key_file(tmp_path: Path) -> Path:
    return write_keys(tmp_path / "keys", secrets.token_hex(32))


def write_keys(path: Path, *keys: str) -> Path:
    path.write_text("\n".join(keys) + "\n")
    path.chmod(0o600)
    return path


def readable(directory: Path) -> list[str]:
    """Files that have the secret in them."""
    return sorted(path.name for path, file in read_files(directory).items() if SECRET in file.data)


def rewrite(node: Lasting) -> None:
    count = int(node.info("aof_rewrites"))
    assert node.call(b"BGREWRITEAOF") == Status(b"Background append only file rewriting started")
    wait_until(lambda: int(node.info("aof_rewrites")) > count and node.info("aof_rewrite_in_progress") == "0")


@pytest.mark.extended
def test_nothing_is_readable_and_nothing_is_lost(tmp_path: Path, key_file: Path) -> None:
    directory = tmp_path / "node"
    settings = ("appendonly=yes", "rdbcompression=no", f"encryption-key-file={key_file}")
    with Lasting(directory, *settings).start() as node:
        write_everything(node, seed=1, steps=50)
        node.call(b"SET", b"secret", SECRET * 20_000)
        before = node.call(b"DEBUG", b"DIGEST")
        node.kill()
        node.start()
        assert node.call(b"DEBUG", b"DIGEST") == before
        rewrite(node)
        node.call(b"SET", SECRET, SECRET)
        assert node.call(b"SAVE") == OK
        before = node.call(b"DEBUG", b"DIGEST")
        assert readable(directory) == []
        assert node.terminate() == 0
        node.start()
        assert node.call(b"DEBUG", b"DIGEST") == before
        assert node.call(b"DEBUG", b"RELOAD") == OK
        assert node.call(b"DEBUG", b"DIGEST") == before


@pytest.mark.extended
def test_keys_come_change_and_go_while_it_runs(tmp_path: Path, key_file: Path) -> None:
    directory = tmp_path / "node"
    plain = ("appendonly=yes", "rdbcompression=no")
    first = key_file.read_text().strip()
    with Lasting(directory, *plain).start() as node:
        node.call(b"SET", b"secret", SECRET)
        node.call(b"SAVE")
        assert len(readable(directory)) == 2
        assert node.call(b"CONFIG", b"SET", b"encryption-key-file", str(key_file).encode()) == OK
        node.call(b"SET", b"other", SECRET)
        node.call(b"SAVE")
        rewrite(node)
        assert readable(directory) == []
        node.kill()
        assert node.spawn().wait(30) == 1
        manifest = directory / "appendonlydir" / "appendonly.aof.manifest"
        line = node.log.splitlines()[-1]
        assert line.startswith(f"grapevine node: cannot load {manifest}: it is encrypted with key "), line
        assert "encryption-key-file is not set" in line

        node.settings = (*plain, f"encryption-key-file={key_file}")
        node.start()
        write_keys(key_file, secrets.token_hex(16), first)
        assert node.call(b"CONFIG", b"SET", b"encryption-key-file", str(key_file).encode()) == OK
        rewrite(node)
        write_keys(key_file, key_file.read_text().split()[0])
        assert node.terminate() == 0
        node.start()  # without the first key
        assert node.call(b"GET", b"secret") == SECRET

        write_keys(key_file, "none", *key_file.read_text().split())
        assert node.call(b"CONFIG", b"SET", b"encryption-key-file", str(key_file).encode()) == OK
        rewrite(node)
        node.kill()
        node.settings = plain
        node.start()
        assert node.call(b"GET", b"secret") == SECRET
        assert readable(directory) != []


@pytest.mark.long
def test_files_that_do_not_open_end_the_start_and_stay(tmp_path: Path, key_file: Path) -> None:
    directory = tmp_path / "node"
    other = write_keys(tmp_path / "other", secrets.token_hex(32))
    right = f"encryption-key-file={key_file}"
    with Lasting(directory, right).start() as node:
        node.call(b"SET", b"secret", SECRET * 100)
        node.call(b"SAVE")
        node.kill()
        file = directory / "dump.rdb"
        good = file.read_bytes()
        flipped = good[:100] + bytes([good[100] ^ 1]) + good[101:]
        for setting, bad, why in (
            ("encryption-key-file=", good, "encryption-key-file is not set"),
            (f"encryption-key-file={other}", good, "encryption-key-file lacks that one"),
            (right, good[:-1], "it was truncated or changed at byte"),
            (right, good[:10], "it was truncated or changed at byte 0"),
            (right, flipped, "it was truncated or changed at byte"),
        ):
            file.write_bytes(bad)
            node.settings = (setting,)
            assert node.spawn().wait(30) == 1
            line = node.log.splitlines()[-1]
            assert line.startswith(f"grapevine node: cannot load {file}: "), line
            assert why in line
            assert "move it away" in line
            assert file.read_bytes() == bad
        node.settings = (f"encryption-key-file={tmp_path}/none",)
        assert node.spawn().wait(30) == 1
        assert "cannot be read: No such file" in node.log.splitlines()[-1]


@pytest.mark.parametrize(
    ("place", "keys", "why"), [(1.0, 19, "it ends in the middle"), (0.5, 10, "it is damaged")]
)
@pytest.mark.long
def test_a_log_that_was_cut_or_damaged_loads_up_to_there(
    tmp_path: Path, key_file: Path, place: float, keys: int, why: str
) -> None:
    directory = tmp_path / "node"
    with Lasting(
        directory, "appendonly=yes", "appendfsync=always", f"encryption-key-file={key_file}"
    ).start() as node:
        for number in range(20):
            node.call(b"SET", b"key:%d" % number, b"value %d" % number)
        node.kill()
        path = directory / "appendonlydir" / "appendonly.aof.1.incr.aof"
        good = path.read_bytes()
        at = int(place * len(good)) - 100
        bad = good[:at] if place == 1 else good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :]
        path.write_bytes(bad)
        if place < 1:
            assert node.spawn().wait(30) == 1
            node.settings = (*node.settings, "aof-load-corrupt-tail-max-size=1mb")
        node.start()
        assert abs(int(str(node.call(b"DBSIZE"))) - keys) <= 2
        found = node.call(b"DBSIZE")
        assert why in node.log
        (rest,) = path.parent.glob("*.cut-*")
        assert rest.read_bytes() == bad
        node.kill()
        node.start()
        assert node.call(b"DBSIZE") == found


def grapevine(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "grapevine", *words], capture_output=True, text=True, check=False, timeout=60
    )


@pytest.mark.long
def test_backups_are_encrypted_too(tmp_path: Path, key_file: Path) -> None:
    saved, key = tmp_path / "saved", ("--encryption-key-file", str(key_file))
    with Lasting(tmp_path / "node").start() as node, Lasting(tmp_path / "other").start() as other:
        node.call(b"SET", b"secret", SECRET)
        done = grapevine("backup", "--port", str(node.port), "--to", str(saved), *key)
        assert done.returncode == 0, done.stderr
        assert readable(saved) == []
        assert grapevine("restore", "--verify", "--from", str(saved), *key).returncode == 0
        refused = grapevine("restore", "--port", str(other.port), "--from", str(saved))
        assert refused.returncode == 1
        assert f"{saved / 'manifest.json'}: it is encrypted with key" in refused.stderr
        done = grapevine("restore", "--port", str(other.port), "--from", str(saved), *key)
        assert done.returncode == 0, done.stderr
        assert other.call(b"GET", b"secret") == SECRET
        shutil.rmtree(saved)


@pytest.mark.extended
def test_what_is_taken_out_of_a_server_is_encrypted_as_it_was_there(tmp_path: Path, key_file: Path) -> None:
    saved, key = tmp_path / "saved", ("--encryption-key-file", str(key_file))
    with Lasting(tmp_path / "node", f"encryption-key-file={key_file}").start() as node:
        node.call(b"SET", b"secret", SECRET)
        at = ("--port", str(node.port))
        done = grapevine("backup", *at, "--to", str(saved))
        assert done.returncode == 0, done.stderr
        assert f"encrypted with the key in {key_file}" in done.stdout
        assert readable(saved) == []
        node.call(b"FLUSHALL")
        assert grapevine("restore", *at, "--from", str(saved)).returncode == 0
        assert node.call(b"GET", b"secret") == SECRET
        assert grapevine("backup", *at, "--to", str(tmp_path / "plain"), "--no-encryption").returncode == 0
        assert readable(tmp_path / "plain") == ["shard-1.rdb"]
        elsewhere = key_file.rename(tmp_path / "elsewhere")
        done = grapevine("backup", *at, "--to", str(tmp_path / "none"))
        assert done.returncode == 1
        assert "--encryption-key-file" in done.stderr
        assert not (tmp_path / "none").exists()
        elsewhere.rename(key_file)
        node.call(b"FLUSHALL")
        assert grapevine("restore", *at, "--from", str(saved), *key).returncode == 0
        assert node.call(b"GET", b"secret") == SECRET
