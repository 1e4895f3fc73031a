"""A redis.conf works here, or its lines are refused in words that say why."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from deploy.spec.settings import SharedSettings
from node.acl.users import Users
from node.config.config import Config, ConfigError, SetError
from node.config.module_parameters import MODULE_PARAMETERS
from node.config.parameter_kinds import BadValue
from node.config.redis_conf import (
    BY_ANY_NAME,
    DIRECTIVES,
    EFFECTIVE_PARAMETERS,
    EVERY_PARAMETER,
    IGNORED,
    MOOT,
    NOT_THERE,
    OUTDATED,
)
from tests.support.newer_differences import LEAVES_QUOTES_UNESCAPED
from tests.support.oracle import Ours
from tests.support.peers import NEWEST, SYSTEM, USUAL, needs, peers, program, version
from tests.support.waiting import wait_until

EVERY_PEER = peers(*USUAL, *NEWEST, "redis-6.2")
DEBIAN = Path("/etc/redis/redis.conf")


@contextmanager
def peer_at(directory: Path, peer: str, text: str = "") -> Iterator[redis.Redis]:
    """A client of a peer that runs with `directory`/redis.conf, which gets `text`."""
    file, path = directory / "redis.conf", directory / "socket"
    file.write_text(f"port 0\nbind 127.0.0.1\nunixsocket {path}\ndir {directory}\n{text}")
    with subprocess.Popen([program(peer), file], stdout=subprocess.DEVNULL) as server:
        try:
            wait_until(path.exists, f"{peer} listens")
            with redis.Redis(unix_socket_path=str(path), decode_responses=True) as client:
                yield client
        finally:
            server.kill()


def test_each_name_stands_once() -> None:
    names = [name for each in EVERY_PARAMETER for name in (each.name, each.alias) if name]
    assert len(names) == len(set(names)), "a parameter that is there now leaves node/config/redis_conf.py"


@pytest.mark.parametrize("peer", EVERY_PEER)
def test_every_parameter_of_a_peer_is_obeyed_or_has_a_reason(peer: str, tmp_path: Path) -> None:
    """With its default, and with each word that the peer offers for it."""
    with peer_at(tmp_path, peer) as client:
        said = {name: value for name, value in client.config_get("*").items() if name not in OUTDATED}
        assert len(said) > 150
        assert said.keys() - Config().shown().keys() == set()
        file = tmp_path / "all.conf"
        file.write_text("".join(f'{name} "{value}"\n' for name, value in said.items()))
        config = Config.load(file)
        assert config.ignored() == []
        for name, value in said.items():
            if BY_ANY_NAME[name].runtime:
                config.set_many([(name, value)])
        assert [each for name in said for each in refused_words(client, name)] == []


@pytest.mark.oracle
@needs("redis-8.8")
@needs("valkey-9")
def test_the_parameters_that_no_peer_has_say_so(tmp_path: Path) -> None:
    theirs = {"rename-command", *(each.name for each in MODULE_PARAMETERS)}  # CONFIG GET does not show these
    theirs |= {"maxclients-reserved", "priority-subnets"}  # of Valkey 9.2, which is newer than this peer
    for peer in ("redis-8.8", "valkey-9"):
        (tmp_path / peer).mkdir()
        with peer_at(tmp_path / peer, peer) as client:
            theirs |= client.config_get("*").keys()
    assert [each.name for each in EFFECTIVE_PARAMETERS if each.grapevine_only == (each.name in theirs)] == []


def refused_words(client: redis.Redis, name: str) -> Iterator[str]:
    parameter = BY_ANY_NAME[name]
    if not hasattr(parameter.kind, "words"):
        return
    with pytest.raises(redis.ResponseError) as caught:
        client.config_set(name, "?")
    for word in filter(None, str(caught.value).partition("one of the following: ")[2].split(", ")):
        try:
            parameter.kind.parse(word, parameter.default)
        except BadValue:
            yield f"{name} {word}"


@pytest.mark.parametrize("in_aclfile", [False, True])
@pytest.mark.parametrize("peer", EVERY_PEER)
def test_what_a_peer_rewrites_and_saves_is_read(peer: str, in_aclfile: bool, tmp_path: Path) -> None:
    changes = {
        "maxmemory": "64mb",
        "masterauth": "a b #c" if version(peer).is_in(LEAVES_QUOTES_UNESCAPED) else 'a "b" #c',
        "masteruser": "copy",
        "save": "60 1 300 5",
        "notify-keyspace-events": "Ex",
        "replica-priority": "0",
        "replica-announce-ip": "127.0.0.2",
        "oom-score-adj-values": "0 1 2",
        "client-output-buffer-limit": "pubsub 1mb 1kb 7",
    }
    (tmp_path / "users.acl").touch()
    text = 'rename-command KEYS ""\nunixsocketperm 770\n' + "aclfile users.acl\n" * in_aclfile
    with peer_at(tmp_path, peer, text) as client:
        for name, value in changes.items():
            client.config_set(name, value)
        client.execute_command(
            "ACL SETUSER app on >secret ~app:* resetchannels &news +@all -@dangerous -module +config|get"
        )
        client.execute_command("ACL SETUSER nobody off -@all")
        client.config_rewrite()
        if in_aclfile:
            client.acl_save()
        theirs = client.config_get("*")
    config = Config.load(tmp_path / "redis.conf")
    for name in (*changes, "unixsocket", "unixsocketperm"):
        assert config.shown()[name] == theirs[name], name
    ours = Ours()
    ours.users = Users(ours.engine, ours.pump, config, ours.users.log)
    assert ours.call(b"AUTH", b"app", b"secret") == b"+OK\r\n"
    assert ours.call(b"SET", b"app:1", b"v") == b"+OK\r\n"
    assert ours.call(b"FLUSHALL").startswith(b"-NOPERM")


@pytest.mark.parametrize("peer", peers("redis-8", "redis-8.8", "valkey-9"))
def test_saved_rules_may_name_any_command_of_a_peer(peer: str, tmp_path: Path) -> None:
    with peer_at(tmp_path, peer) as client:
        names = [*client.command_list(), *(f"@{each}" for each in client.acl_cat())]
        rules = [f"-{name}" for name in sorted(names, key=lambda name: name[0] != "@")]
        client.execute_command("ACL SETUSER", "app", "+@all", *rules, f"({' '.join(rules)})")
        client.config_rewrite()
    ours = Ours()
    users = Users(ours.engine, ours.pump, Config.load(tmp_path / "redis.conf"), ours.users.log)
    assert "-flushall" in users.accounts["app"].describe()


@pytest.mark.parametrize("peer", peers(SYSTEM))
def test_a_password_that_a_peer_has_rotated_stays_rotated(peer: str, tmp_path: Path) -> None:
    with peer_at(tmp_path, peer) as client:
        client.config_set("requirepass", "old")
        client.execute_command("ACL SETUSER default resetpass >new")
        client.config_rewrite()
    ours = Ours()
    config = Config.load(tmp_path / "redis.conf", defaults="redis")
    ours.users = Users(ours.engine, ours.pump, config, ours.users.log)
    assert ours.call(b"AUTH", b"old").startswith(b"-WRONGPASS")
    assert ours.call(b"AUTH", b"new") == b"+OK\r\n"


@pytest.mark.parametrize("peer", peers("redis-6.2", "redis-7.4", "redis-8", "redis-8.8"))
def test_the_file_that_comes_with_a_peer(peer: str) -> None:
    file = Path(program(peer)).resolve().parents[1] / "etc/redis.conf"
    if not file.exists():
        pytest.skip(f"{file} is not there")
    config = Config.load(file)
    assert (config.flag("protected-mode"), config.ignored()) == (True, [])


@pytest.mark.parametrize(
    "line",
    [
        "oom-score-adj yes",
        "server_cpulist 0-3",
        "loadmodule /opt/rejson.so",
        "loadmodule libvalkey_bloom.so a",
    ],
)
def test_what_is_accepted_but_not_done_is_named(line: str) -> None:
    (notice,) = Config.load(None, piped=line).ignored()
    assert notice.startswith(line.split(maxsplit=1)[0].replace("_", "-"))


@pytest.mark.oracle
@pytest.mark.skipif(not os.access(DEBIAN, os.R_OK), reason=f"{DEBIAN} is not there, or not for us")
def test_the_file_that_debian_installs() -> None:
    config = Config.load(DEBIAN)
    shown = config.shown()
    assert (shown["dir"], shown["dbfilename"], shown["databases"]) == ("/var/lib/redis", "dump.rdb", "16")
    assert (config.flag("protected-mode"), config.flag("daemonize")) == (True, True)


@pytest.mark.parametrize(
    "parameter", [each for group in NOT_THERE for each in group.parameters], ids=lambda p: p.name
)
def test_what_would_be_a_promise_is_refused_and_its_value_not_shown(parameter) -> None:
    possible = parameter.kind.show(parameter.default)
    Config.load(None, [f"{parameter.name}={possible}"])
    with pytest.raises(ConfigError) as caught:
        Config.load(None, [f"{parameter.name}=s3cret"])
    said = str(caught.value).partition(": ")[2]
    assert "s3cret" not in said
    assert said.endswith(f"To go without it: --set {parameter.name}={possible}")
    config = Config()
    with pytest.raises(SetError, match="is possible: "):
        config.set_many([(parameter.name, "s3cret")])
    config.set_many([(parameter.name, possible)])


@pytest.mark.parametrize(
    "parameter", [each for group in (*MOOT, *IGNORED) for each in group.parameters], ids=lambda p: p.name
)
def test_what_decides_nothing_is_answered_as_it_was_said(parameter) -> None:
    config = Config()
    before = config.shown()[parameter.name]
    config = Config.load(None, [f"{parameter.name}={before}"])
    assert config.shown()[parameter.name] == before
    if parameter.runtime:
        config.set_many([(parameter.name, before)])
    else:
        with pytest.raises(SetError, match="immutable"):
            config.set_many([(parameter.name, before)])


def test_a_file_that_asks_for_what_is_not_there_needs_a_word_to_do_without(tmp_path: Path) -> None:
    file = tmp_path / "redis.conf"
    file.write_text("rdma-port 1\nreplica-read-only no\ntimeout x\nlua-replicate-commands yes\n")
    with pytest.raises(ConfigError) as caught:
        Config.load(file)
    lines = str(caught.value).splitlines()
    assert [line.partition(" ")[0] for line in lines] == [f"{file}:{number}:" for number in (1, 2, 3)]
    file.write_text("requirepass a\ntls-port 1\n")
    config = Config.load(file, ["requirepass=", "tls-port=0"])
    assert (config.shown()["requirepass"], config.shown()["tls-port"]) == ("", "0")


def test_rules_of_save_add_up_until_an_empty_one(tmp_path: Path) -> None:
    file = tmp_path / "redis.conf"
    file.write_text("save 900 1\nsave 300 10 60 10000\n")
    assert Config.load(file).shown()["save"] == "900 1 300 10 60 10000"
    assert Config.load(file, ["save=5 1"]).shown()["save"] == "5 1"
    file.write_text('save 900 1\nsave ""\nsave 5 0\n')
    config = Config.load(file)
    assert config.shown()["save"] == "5 0"
    for wrong in ("900", "0 1", "a b", "900 -1", "1 1 1"):
        with pytest.raises(SetError, match="Invalid save parameters"):
            config.set_many([("save", wrong)])


@pytest.mark.parametrize("word", sorted(DIRECTIVES))
def test_lines_that_are_no_parameters_say_why(tmp_path: Path, word: str) -> None:
    file = tmp_path / "redis.conf"
    file.write_text(f"{word} a b\n")
    with pytest.raises(ConfigError, match=f":1: '{word}' is not possible here: "):
        Config.load(file)


def test_many_problems_are_told_together_and_not_all(tmp_path: Path) -> None:
    file = tmp_path / "redis.conf"
    file.write_text("nonsense 1\n" * 50)
    with pytest.raises(ConfigError) as caught:
        Config.load(file)
    assert str(caught.value).splitlines()[-1] == "and 30 more"


@needs("redis-8")
@pytest.mark.parametrize(
    "lines",
    [
        "include conf.d/*.conf",
        "include conf.d/a.conf",
        "include conf.d/*",
        "include conf.d/[^a].conf",
        "include nothing/*.conf",
        "dir conf.d\ninclude b.conf",
        "dir conf.d\ndir inner\ninclude *.conf",
        "include conf.d/inner/moves.inc\ninclude a.conf",
    ],
)
def test_an_include_finds_the_files_that_redis_finds(lines: str, tmp_path: Path) -> None:
    directory = tmp_path / "data[1]"
    (directory / "conf.d/inner").mkdir(parents=True)
    for number, name in enumerate(("a", "b", "inner/c"), start=100):
        (directory / f"conf.d/{name}.conf").write_text(f"timeout {number}\n")
    (directory / "conf.d/inner/moves.inc").write_text("dir conf.d\n")

    with peer_at(tmp_path, "redis-8", f"dir {directory.name}\n{lines}") as client:
        assert Config.load(tmp_path / "redis.conf").show("timeout") == client.config_get("timeout")["timeout"]


def test_included_users_are_found_again_from_within_dir(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data/users.inc").write_text("user app off\n")
    (tmp_path / "redis.conf").write_text("dir data\ninclude users.inc\n")
    monkeypatch.chdir(tmp_path)
    config = Config.load(Path("redis.conf"), defaults="redis")

    monkeypatch.chdir("data")
    assert config.users_included_now() == {"app"}


@needs("redis-8")
@pytest.mark.parametrize("source", ["file", "aclfile", "piped", "launcher", "rewritten"])
def test_words_end_where_redis_ends_them(source: str, tmp_path: Path) -> None:
    odd = "\xa0\x1c\x1f\x85\u2003\u2028\u3000\ufeff"
    passwords = [f"a{char}b{char}" for char in odd + "\v\f" + "\t" * (source == "aclfile")]
    users = f"user n{odd} on {' '.join(f'>{each}' for each in passwords)} ~k{odd} (&c{odd} +publish) +get\n"
    (tmp_path / "users.acl").write_text(users, "utf-8")
    text = f"masterauth a{odd}\v\fb{odd}\n" + (
        f"aclfile {tmp_path}/users.acl" if source == "aclfile" else users
    )

    with peer_at(tmp_path, "redis-8", text) as client:
        password = client.config_get("masterauth")["masterauth"]
        theirs = client.execute_command("ACL", "GETUSER", f"n{odd}")

    config = Config.load(None, piped=text) if source == "piped" else Config.load(tmp_path / "redis.conf")
    if source == "launcher":
        config = Config.load(None, SharedSettings.in_file(config))
    if source == "rewritten":
        config = Config.load(None, piped="\n".join(config.lines(["masterauth"])))
    ours = Ours()
    ours.users = Users(ours.engine, ours.pump, config, ours.users.log)

    assert config.text("masterauth") == password
    account = ours.users.accounts[f"n{odd}"]
    assert list(account.passwords) == theirs["passwords"]
    assert f" {theirs['keys']} " in account.describe()
    assert f" &c{odd} " in account.describe()


def test_the_lines_of_servers_newer_than_our_peers_are_read() -> None:
    """Redis 8.10 and 8.12, and Valkey 9.2. The defaults ask for nothing, so nothing is said about them."""
    defaults = """
        backupdirname "backupdir"
        backup-sealed-ttl 0
        preload-file ""
        hash-min-template-entries 0
        hash-max-template-entries 0
        hash-rdb-load-min-template-entries 0
        hash-rdb-load-max-template-entries 0
        hash-rdb-load-template-disassembly-threshold 0
        bitmap-default-roaring no
        repl-compression 0
        repl-compression-max-latency 100
        repl-compression no
        repl-throttling-enabled no
        forkless-infrastructure-enabled no
        forkless-policy require-fork
        priority-preemptive-poll-interval-us 2000
        cluster-replica-priority 0
        hotkeys-top-k 0
        hotkeys-sampling-percentage 1
        hotkeys-window-seconds 1
        maxmemory-scripts 0
        tls-alt-cert-file ""
    """
    for line in defaults.splitlines():
        assert Config.load(None, piped=line).ignored() == []
    assert Config.load(None, piped="rdbcompression lz4").flag("rdbcompression")
    with pytest.raises(ConfigError, match="grapevine restore"):
        Config.load(None, piped="preload-file rdb:/backups/dump.rdb")


def test_files_include_others(tmp_path: Path) -> None:
    (tmp_path / "a.inc").write_text("timeout 1\nhz 20\n")
    (tmp_path / "b.inc").write_text("timeout 2\n")
    file = tmp_path / "redis.conf"
    file.write_text(f"include {tmp_path}/*.inc\nhz 30\n")
    config = Config.load(file)
    assert (config.integer("timeout"), config.integer("hz")) == (2, 30)
    file.write_text(f"include {tmp_path}/absent.conf\n")
    with pytest.raises(ConfigError, match=r"absent\.conf: No such file"):
        Config.load(file)
    file.write_text(f"include {file}\n")
    with pytest.raises(ConfigError, match="is it a circle"):
        Config.load(file)


@pytest.mark.extended
def test_what_was_said_can_be_said_to_others() -> None:
    settings = ["timeout=7", "maxmemory=1mb", "bind=127.0.0.1", "lazyfree-lazy-expire=no"]
    config = Config.load(None, settings)
    assert config.shared() == ("bind=127.0.0.1", "timeout=7", "maxmemory=1048576", "lazyfree-lazy-expire=no")
    assert Config.load(None, config.shared()).shown() == config.shown()
    own = ["port=7001", "dir=/tmp", "daemonize=yes", "pidfile=/run/x", "logfile=x", "cluster-enabled=yes"]
    assert Config.load(None, own).shared() == ()
