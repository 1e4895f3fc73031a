"""How commands come to a cluster: options, URLs, and what is said when they are wrong."""

from __future__ import annotations

import argparse

import pytest

from client import login, tls
from client.topology import Address
from deploy.access_options import add_access, enter, url
from deploy.cli import main
from deploy.urls import Url


def test_a_url_gives_address_credentials_and_tls() -> None:
    assert url("rediss://shop:p%40ss@cache.example:7000/0") == Url(
        True, "shop", "p@ss", "cache.example", 7000
    )
    assert url("redis://:secret@[::1]") == Url(False, "", "secret", "::1", 6379)
    assert url("redis://cache/3").database == url("redis://cache?db=3").database == 3
    assert url("rediss://localhost") == Url(True, "", "", "localhost", 6379)


@pytest.mark.parametrize(
    "text", ["localhost:7000", "http://host", "redis://", "redis://host:port", "rediss://h:0x"]
)
def test_a_malformed_url_is_rejected(text: str) -> None:
    with pytest.raises(argparse.ArgumentTypeError, match="write it as rediss://"):
        url(text)


def test_a_refusal_shows_no_password() -> None:
    with pytest.raises(argparse.ArgumentTypeError) as refused:
        url("http://me:secret@host")
    assert "secret" not in str(refused.value)


@pytest.mark.parametrize("command", ["follow", "status", "scale", "rebalance", "console", "backups"])
@pytest.mark.parametrize(
    "line",
    [
        *(f"--url redis://:p@hush{mark}w@127.0.0.1:1" for mark in "/?#["),
        "--url redis://hush:1/w@127.0.0.1:1",
        "--url redis://:hush",
        "--url :hush://x@127.0.0.1",
        "redis://127.0.0.1:1 redis://:hush@127.0.0.1:1",
        "--ulr=redis://:hush@127.0.0.1:1",
        "--port redis://:hush\\'@127.0.0.1:1",
        "--host redis://:hush@127.0.0.1:1",
        "--password-file hush",
    ],
)
def test_no_mistake_shows_a_password(command: str, line: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main([command, *line.split()])
    assert "hush" not in "".join(capsys.readouterr())


def test_options_and_url_make_this_process_a_client(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(login, "_present", login.Login(password="of the environment"))
    monkeypatch.setattr(tls, "_present", None)
    parser = argparse.ArgumentParser()
    add_access(parser)
    assert enter(parser.parse_args(["--port", "7001", "--user", "me"])) == Address("127.0.0.1", 7001)
    assert login.present_login() == login.Login("me", "of the environment")
    assert tls.present_tls() is None
    assert enter(parser.parse_args(["-u", "rediss://you:secret@there:1"])) == Address("there", 1)
    assert login.present_login() == login.Login("you", "secret")
    context = tls.present_tls()
    assert context is not None
    assert context.check_hostname  # any name has a certificate of some CA that the system believes
    with pytest.raises(ValueError, match="/nowhere: No such file"):
        enter(parser.parse_args(["--cacert", "/nowhere"]))
