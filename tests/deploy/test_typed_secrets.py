"""No command shows a secret in the process list."""

import shlex
import socket

import pytest
import redis

from client.ports import free_port
from deploy.processes import command_line
from deploy.typed_secrets import without_secrets
from node.config.redis_conf import BY_ANY_NAME
from tests.cluster.local import process
from tests.support.waiting import wait_until

FORMS = (
    "node --{} s3cret", "node --{}=s3cret", "node '--{} s3cret'", "node --{} --s3cret",
    "node --{} get s3cret", "node --{}=get s3cret", "up --set {}=s3cret", "up --set={}=s3cret",
    "up --se '{} = a=\ns3cret'",
    "config set timeout 1 {} s3cret", "config set {} -- -s3cret", "config set {}=s3cret",
)  # fmt: skip


def shown(line):
    return [word.decode() for word in without_secrets([word.encode() for word in shlex.split(line)])]


@pytest.mark.parametrize("form", FORMS)
def test_each_secret_parameter_is_hidden_in_each_form(form):
    names = [name for name, each in BY_ANY_NAME.items() if each.secret]
    assert {"requirepass", "primaryauth", "tls-key-file-pass"} < set(names)

    for name in [*names, *map(str.upper, names), "rename-commands"]:
        words = shown(f"{form.format(name)} --dir here")
        assert "s3cret" not in " ".join(words)
        assert words[-2:] == ["--dir", "here"]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("status -a sü -p 1", "status -a *** -p 1"),
        ("status -asecret -a=secret --pass secret", "status -a****** -a=****** --pass ******"),
        ("status --password=secret", "status --password=******"),
        ("status -u rediss://me:a@b/c@host:1", "status -u rediss://********@host:1"),
        ("status --url=redis://secret@host", "status --url=redis://******@host"),
        ("follow redis://host?password=a", "follow redis://host?**********"),
        (
            "node --user me on -get '>a b' '#12' --port 1",
            "node --user me on -get '>***' '#**' --port 1",
        ),
        ("node '--user me on' '>a' --user 'you >b'", "node '--user *****' '>*' --user 'you >*'"),
        ("up --set 'user=me >a'", "up --set user=*****"),
        ("node --requirepass", "node --requirepass"),
    ],
)
def test_logins_urls_and_rules(line, expected):
    assert shown(line) == shlex.split(expected)


@pytest.mark.parametrize(
    "line",
    [
        "up --auth --fork --no-restart --dir requirepass --set maxmemory=1gb --restore s3://bucket/path",
        "backup --user me target --password-file file -u redis://host:1",
    ],
)
def test_other_words_stay(line):
    assert shown(line) == shlex.split(line)


@pytest.mark.slow
def test_a_server_and_a_tool_use_the_password_and_hide_it(tmp_path):
    port, log = free_port(), tmp_path / "log"
    with process(
        "node", "--port", str(port), "--dir", str(tmp_path), "--requirepass", "s3cret", log=log
    ) as node:
        wait_until(lambda: "ready" in log.read_text())
        with redis.Redis(port=port, password="s3cret") as client:
            assert client.ping()
        assert "--requirepass ******" in " ".join(command_line(node.pid))

    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(30)
        words = ("status", "-p", str(server.getsockname()[1]), "-a", "s3cret")
        with process(*words, log=tmp_path / "status") as status, server.accept()[0] as connection:
            assert b"s3cret" in connection.recv(1000)
            assert "-a ******" in " ".join(command_line(status.pid))
