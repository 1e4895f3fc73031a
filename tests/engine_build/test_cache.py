"""The cache's place, its bound, and damaged entries."""

import os
from pathlib import Path

import pytest

from engine_build.cache import IN_CHECKOUT, Cache, choose_directory


def test_the_environment_chooses_the_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("file").touch()
    for environment, expected in [
        ({"HOME": "home"}, "home/.cache/grapevine/engine"),
        ({"HOME": "home", "XDG_CACHE_HOME": "xdg"}, "xdg/grapevine/engine"),
        ({"HOME": "home", "GRAPEVINE_BUILD_CACHE": "own"}, "own"),
        ({"HOME": "home", "GRAPEVINE_BUILD_CACHE": "off"}, IN_CHECKOUT),
        ({"HOME": "file"}, IN_CHECKOUT),
        ({}, IN_CHECKOUT),
    ]:
        assert choose_directory(environment) == Path(expected)
        assert Path(expected).is_dir()


def test_the_least_recently_used_entries_go_and_other_files_stay(tmp_path: Path) -> None:
    cache, keys = Cache(tmp_path, limit_bytes=2_500), [str(number) * 64 for number in range(4)]
    (tmp_path / "photos.zip").write_bytes(bytes(10_000))
    for age, key in enumerate(keys):
        cache.put(key, {"a": os.urandom(1_000)})
        os.utime(next(tmp_path.glob(f"{key}*")), (age, age))
    assert cache.get(keys[0], "a") is not None
    cache.trim()
    assert [cache.get(key, "a") is not None for key in keys] == [True, False, False, True]
    assert (tmp_path / "photos.zip").exists()


def test_a_damaged_entry_is_missing_and_never_wrong(tmp_path: Path) -> None:
    cache, key, content = Cache(tmp_path), "a" * 64, b"some compiled module " * 10
    cache.put(key, {"a": content})
    (path,) = tmp_path.iterdir()
    whole = path.read_bytes()
    for at in range(len(whole)):
        for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 0x55]) + whole[at + 1 :]):
            path.write_bytes(damaged)
            assert cache.get(key, "a") in (None, content)


def test_the_cache_can_be_deleted_during_a_build(tmp_path: Path) -> None:
    cache, key = Cache(tmp_path / "deleted"), "a" * 64
    with cache.locked(key):
        cache.put(key, {"a": b"module"})
    assert cache.get(key, "a") == b"module"
