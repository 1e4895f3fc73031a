"""redis-server's command line: the same words mean the same here."""

import io
import json
import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
import redis

from node.config.config import Config, ConfigError, StartError
from node.config.security_parameters import rename_pairs
from node.server import build_parser, load_config
from tests.support.peers import peers, program
from tests.support.waiting import wait_until

ENTRYPOINT = Path(__file__).parents[3] / "deploy/entrypoint.sh"
FLAGS = "--requirepass * --save 60 1"
WITH_FLAGS = f"env 'VALKEY_EXTRA_FLAGS={FLAGS}' entrypoint.sh"
IMAGE_COMMAND = " ".join(json.loads(ENTRYPOINT.with_name("Containerfile").read_text().rpartition("\nCMD")[2]))
COMPARED = (
    *("maxmemory", "maxmemory-policy", "save", "appendonly", "requirepass", "masterauth", "timeout", "bind"),
    *("protected-mode", "notify-keyspace-events", "client-output-buffer-limit", "loglevel"),
)


def config_of(line: str) -> Config:
    return load_config(build_parser().parse_args(shlex.split(line)))


@pytest.mark.parametrize("peer", peers("redis-8"))
@pytest.mark.parametrize(
    "line",
    [
        "--maxmemory 256mb --save 60 1 --appendonly yes --requirepass x",
        "FILE",
        "FILE --save 60 1 --save 30 2 --TIMEOUT 7",
        "FILE --save '' --notify-keyspace-events ''",
        "FILE --save --loglevel warning",
        "FILE --save '\"\"'",
        "'--save 60 1' '--requirepass \"a b\"' '--appendonly yes'",
        "--save '60 1' --requirepass --dashes --masterauth 'a \"b\" #c'",
        "--client-output-buffer-limit pubsub 1mb 1kb 7 --include FILE",
    ],
)
def test_a_command_line_means_what_it_means_to_redis(peer: str, line: str, tmp_path: Path) -> None:
    file, path = tmp_path / "redis.conf", tmp_path / "socket"
    file.write_text("save 900 1\ntimeout 5\nnotify-keyspace-events Ex\n")
    line = line.replace("FILE", str(file))
    line += f" --bind 127.0.0.1 -::1 --port 0 --unixsocket {path} --dir {tmp_path}"
    ours = config_of(line).shown()
    with subprocess.Popen([program(peer), *shlex.split(line)], stdout=subprocess.DEVNULL) as server:
        try:
            wait_until(path.exists, "the peer listens")
            with redis.Redis(unix_socket_path=str(path), password=ours["requirepass"] or None) as client:
                theirs = client.config_get("*")
        finally:
            server.kill()
    assert {name: ours[name] for name in COMPARED} == {name: theirs[name] for name in COMPARED}


@pytest.mark.parametrize(
    ("line", "like_redis"),
    [
        ("", False),
        ("--port 7000 --bind 127.0.0.1 --dir d", False),
        ("--config FILE --maxmemory 1gb", False),
        ("--cluster --maxmemory 1gb", False),
        ("--set requirepass=x --maxmemory=1gb", False),
        ("--defaults grapevine FILE", False),
        ("--memcached-port 11211 --maxmemory 1gb", False),
        ("--engine memcached --maxmemory 1gb", False),
        ("--http-port 9121", False),
        ("--maxmemory 1gb", True),
        ("FILE --set timeout=1", True),
        ("--defaults redis", True),
    ],
)
def test_only_redis_form_gets_redis_defaults(line: str, like_redis: bool, tmp_path: Path) -> None:
    (tmp_path / "conf").touch()
    shown = config_of(line.replace("FILE", str(tmp_path / "conf"))).shown()
    found = [shown[name] for name in ("bind", "protected-mode", "maxmemory-policy", "save")]
    of_redis = ["* -::*", "yes", "noeviction", "3600 1 300 100 60 10000"]
    data = ["allkeys-s3fifo", ""] if "--engine" in line else ["volatile-lru", of_redis[-1]]
    assert found == (of_redis if like_redis else ["127.0.0.1", "yes", *data])


def test_standard_input_comes_between_the_file_and_the_options(tmp_path, monkeypatch) -> None:
    (tmp_path / "conf").write_text("timeout 1\nhz 1\ndatabases 1\n")
    monkeypatch.setattr("sys.stdin", io.StringIO("hz 2\ndatabases 2\n"))
    config = config_of(f"{tmp_path}/conf --databases 3 -")
    assert [config.integer(name) for name in ("timeout", "hz", "databases")] == [1, 2, 3]


def test_lines_that_are_no_parameters_are_options_too(tmp_path: Path) -> None:
    (tmp_path / "more.conf").write_text("hz 20\n")
    config = config_of(
        f"--dir {tmp_path} --include more.conf --user app on '>p' -@all +get"
        " --rename-command FLUSHALL '' --rename-command CONFIG 'a \"b'"
    )
    assert (config.integer("hz"), config.user_lines) == (20, ["app on >p -@all +get"])
    assert rename_pairs(config.text("rename-command")) == [("FLUSHALL", ""), ("CONFIG", 'a "b')]


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("--requirepass --appendonly yes", "--requirepass: expected one argument"),
        ("--requirepass", "--requirepass: expected one argument"),
        ("--requirepass two secrets", "quote a value that has spaces"),
        ("'--requirepass \"secret'", "unbalanced quotes"),
        ("--maxmemory 1.5gb", "--maxmemory: maxmemory cannot be '1.5gb'"),
        ("--maxmemroy 1gb", "did you mean --maxmemory?"),
        ("--rename-command secret", "write a command and its new name"),
        ("--sentinel", "'sentinel' is not possible here"),
        ("--loadmodule redisgears.so", "'loadmodule' is not possible here"),
        ("a.conf --config b.conf", "name one file"),
        ("absent.conf", "absent.conf: No such file"),
    ],
)
def test_a_mistake_is_named_and_no_secret_is_shown(line: str, said: str, capsys) -> None:
    with pytest.raises((SystemExit, ConfigError, StartError)) as caught:
        config_of(line)
    text = f"{caught.value} {capsys.readouterr().err}"
    assert said in text
    assert "secret" not in text


@pytest.mark.parametrize(
    ("line", "run"),
    [
        ("redis-server", "node --defaults=redis-image"),
        ("entrypoint.sh valkey-server a.conf --save ''", "node --defaults=redis-image a.conf --save ''"),
        ("entrypoint.sh --maxmemory 1gb", "node --defaults=redis-image --maxmemory 1gb"),
        ("entrypoint.sh /etc/a.conf", "node --defaults=redis-image /etc/a.conf"),
        ("entrypoint.sh grapevine router --port 1", "router --port 1"),
        (f"{WITH_FLAGS} valkey-server a.conf", f"node --defaults=redis-image a.conf {FLAGS}"),
        (f"entrypoint.sh {IMAGE_COMMAND}", "node --defaults=redis-image"),
        (f"{WITH_FLAGS} {IMAGE_COMMAND}", f"node --defaults=redis-image {FLAGS}"),
        (f"{WITH_FLAGS} grapevine up --drop-in", "up --drop-in --set requirepass=* --set 'save=60 1'"),
        (f"{WITH_FLAGS} grapevine status", "status"),
        (f"{WITH_FLAGS} nice grapevine up", "up --set requirepass=* --set 'save=60 1'"),
        (f"{WITH_FLAGS} sh -c 'entrypoint.sh grapevine up'", "up --set requirepass=* --set 'save=60 1'"),
    ],
)
def test_the_image_takes_the_commands_of_redis_images(line: str, run: str, tmp_path: Path) -> None:
    done = in_image(shlex.split(line), tmp_path)
    assert done.stdout.splitlines() == shlex.split(run), done.stderr


@pytest.mark.parametrize(
    "flags",
    [
        "--save 60 1 --requirepass a= --save 900 2",
        '--save 60 1 --save ""',
        "--save --timeout 1 --timeout 2",
        '--rename-command KEYS "" --rename-command FLUSHALL ""',
        "--client-output-buffer-limit pubsub 1mb 1kb 7 --client-output-buffer-limit normal 2mb 1kb 7",
    ],
)
def test_extra_flags_mean_the_same_as_settings(flags: str, tmp_path: Path) -> None:
    done = in_image(["env", f"VALKEY_EXTRA_FLAGS={flags}", "entrypoint.sh", "grapevine", "up"], tmp_path)
    last = {each.partition("=")[0]: each for each in done.stdout.splitlines()[2::2]}
    got = config_of(shlex.join(f"--set={each}" for each in last.values()))
    wanted = config_of(flags)

    assert last, done.stderr
    assert list(rename_pairs(got.text("rename-command"))) == list(rename_pairs(wanted.text("rename-command")))
    for name in re.findall(r"--(\S+)", flags):
        assert name == "rename-command" or got.show(name) == wanted.show(name), name


@pytest.mark.parametrize(
    ("flags", "command"),
    [
        ("--requirepass", "grapevine up"),
        ("--requirepass --appendonly yes", "grapevine up"),
        ("--requirepass=secret", "grapevine up"),
        ("--requirepass secret", "sh -c 'exec grapevine up --drop-in'"),
    ],
)
def test_the_image_does_not_start_without_its_password(flags: str, command: str, tmp_path: Path) -> None:
    done = in_image(["env", f"VALKEY_EXTRA_FLAGS={flags}", "entrypoint.sh", *shlex.split(command)], tmp_path)
    assert (done.returncode, done.stdout, "secret" in done.stderr) == (2, "", False)


def in_image(words: list[str], tmp_path: Path) -> subprocess.CompletedProcess[str]:
    """There, `grapevine` prints its arguments."""
    for name in ("entrypoint.sh", "redis-server", "valkey-server"):
        (tmp_path / name).symlink_to(ENTRYPOINT)
    (tmp_path / "grapevine").write_text("#!/bin/sh\nprintf '%s\\n' \"$@\"\n")
    (tmp_path / "grapevine").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.defpath}"}
    return subprocess.run(words, env=environment, capture_output=True, text=True, check=False)


def test_the_image_is_open_to_its_network_like_those_of_redis() -> None:
    config = config_of("--defaults=redis-image --appendonly yes")
    assert (config.text("bind"), config.flag("protected-mode")) == ("* -::*", False)
