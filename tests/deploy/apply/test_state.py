"""What each host keeps for the workstations, and what a refusal shows of it."""

from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from client.errors import Failed
from deploy.apply.access import access_in
from deploy.apply.cluster_file import read_cluster_file
from deploy.apply.facts import PASSWORD
from deploy.apply.fetch import _set_aside
from deploy.apply.generations import Generation
from deploy.apply.removal import _clear_directory
from deploy.apply.rotation import Rotation
from deploy.apply.state import (
    State,
    decode,
    digest_of,
    directory_differences,
    encode,
    file_differences,
    generated_keys,
    note_applied,
    shared_files,
)
from deploy.spec.plan import PlanError
from tests.support.certificates import Authority
from tests.support.cluster_files import write_cluster

PLACE, FILE = Path("cluster"), Path("cluster.toml")
HOSTS = {
    "machines": ["10.0.0.1", "10.0.0.2"],
    "witnesses": ["10.0.0.3"],
    "app_hosts": ["10.0.0.2", "10.0.0.4"],
    "drop_in": True,
}


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def written(**keys):
    write_cluster(PLACE, **HOSTS | keys)
    files = shared_files(PLACE)
    generation = Generation("c", 1, digest_of(FILE.read_bytes(), files))
    return State(generation, "ann", FILE.read_bytes(), files, generated_keys(PLACE, files))


def test_only_a_machine_without_an_application_gets_private_keys():
    state, layout = written(), read_cluster_file(FILE).layout
    parts = [decode(encode(state.part_for(host, layout)), host) for host in layout.hosts]

    assert [(bool(each.file), bool(each.files), len(each.keys)) for each in parts] == [
        (True, True, 5), (True, True, 0), (False, False, 0), (False, False, 0),
    ]  # fmt: skip
    assert parts[0].keys["tls/ca.key"] == (PLACE / "tls/ca.key").read_bytes()
    assert not any(b"PRIVATE KEY" in each for each in state.files.values())


def test_the_key_of_the_users_own_ca_is_in_no_state():
    (PLACE / "tls").mkdir(parents=True)
    key = Authority(PLACE / "tls", "ca")._key
    (PLACE / "tls/ca.key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    assert "tls/ca.key" not in written().keys


def test_a_key_of_the_user_is_in_no_state_whatever_file_has_it():
    certificate, key = (Path(each).read_bytes() for each in Authority(Path(), "public").vouch("shop"))
    Path("both.pem").write_bytes(key + certificate)
    Path("redis.conf").write_text(
        "tls-port 6390\ntls-cert-file both.pem\ntls-key-file both.pem\ntls-auth-clients no\n"
    )
    written()
    (PLACE / "10.0.0.3/etc/node.key.old").write_bytes(key)
    (PLACE / "tls/ca.key").write_bytes(key)  # its certificate has yet to follow

    state = written(app_config={"10.0.0.4": "redis.conf"})
    assert [name for name, content in (state.files | state.keys).items() if key in content] == []
    assert state.files["10.0.0.4/etc/app.pem"] == (PLACE / "10.0.0.4/etc/app.pem").read_bytes() == certificate
    assert key in (PLACE / "10.0.0.4/etc/app.key").read_bytes()


def test_without_the_key_of_the_ca_only_a_new_certificate_fails():
    written()
    (PLACE / "tls/ca.key").unlink()
    Rotation(PASSWORD).begin(PLACE, access_in(PLACE).config)
    written(parameters={"hz": 5})
    with pytest.raises(OSError, match="a new certificate needs the CA"):
        written(tls_names=["cache.example"])


def test_a_comment_begins_no_generation_and_a_secret_does():
    state = written()
    assert written() == state
    assert digest_of(b"# ours\n" + state.file, state.files) == state.generation.digest

    (PLACE / "environment").write_text("A=b\n")
    later = written()
    assert later.generation != state.generation
    assert directory_differences(state.files, later.files) == ["the directory differs in environment"]


def test_a_deletion_leaves_no_secret_that_a_fetch_has_set_aside():
    written()
    copies = [_set_aside(PLACE, shared_files(PLACE)) for _ in range(2)]
    assert all((each / "password").exists() for each in copies)

    _clear_directory(PLACE)

    assert not PLACE.exists()


def test_a_deletion_leaves_what_is_only_named_like_such_a_copy():
    written()
    (PLACE / ".mine.2.tar").touch()
    (PLACE / ".mine.2-kept").mkdir()

    _clear_directory(PLACE)

    assert {each.name for each in PLACE.iterdir()} - {".gitignore"} == {".mine.2.tar", ".mine.2-kept"}


def test_a_difference_shows_no_password():
    here = b'shards = 1\nsource = "redis://:one@a"\n[parameters]\nuser = ["a >one"]\nhz = 5\n'
    there = b'shards = 2\n[parameters]\nuser = ["a >two"]\ntls-key-file-pass = "two"\n'
    assert file_differences(here, there) == [
        "shards: 1 here, 2 on the hosts", "user differs", "tls-key-file-pass differs", "source differs",
        "hz: 5 here, not set on the hosts",
    ]  # fmt: skip


def test_a_state_that_cannot_be_used_is_never_taken_for_none():
    state = written()
    for content, reason in (
        (encode(state)[:-9], "is damaged"),
        (b'{"format": 2}', "newer Grapevine"),
        (encode(replace(state, files={"../file": b""})), "no file of a cluster's directory"),
        (encode(replace(state, files={".git/config": b""})), "no file of a cluster's directory"),
        (encode(replace(state, keys={"10.0.0.1/etc/..": b""})), "no file of a cluster's directory"),
    ):
        with pytest.raises(Failed, match=reason):
            decode(content, "the state")


def test_the_applied_copy_stands_in_for_a_missing_redis_conf_of_the_same_name():
    Path("redis.conf").write_text("port 6390\n")
    note_applied(PLACE, state := written(app_config={"10.0.0.4": "redis.conf"}))
    Path("redis.conf").unlink()

    assert written(app_config={"10.0.0.4": "redis.conf"}) == state
    with pytest.raises((PlanError, OSError), match=r"redsi\.conf"):
        written(app_config={"10.0.0.4": "redsi.conf"})
