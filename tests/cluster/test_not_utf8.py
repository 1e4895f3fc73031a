"""Bytes that are not UTF-8, in every argument of every command, end no process and break no page."""

from urllib.request import urlopen

import pytest

from node.commands import commands_by_name
from node.config.redis_conf import EVERY_PARAMETER
from tests.cluster.doors import DOORS, PORTS, Door, running_site
from tests.console.visit import Page
from tests.support.sample_requests import samples
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

ODD = b"\xff\xe4"
# With valid numbers, these stop or reshape what the test needs. They still get ODD for every argument.
DISRUPTIVE = ("cluster|", "backup|", "follow|", "client|pause", "client|reply", "failover", "wait", "psync")
NEVER = ("shutdown", "sync", "monitor", "cluster|reset", "cluster|flushslots", "client|kill", "client|reply")
STORED = (
    [b"ACL", b"SETUSER", b"odd", b"on", b">" + ODD, b"~*", b"+@all"],
    *(
        [b"ACL", b"SETUSER", b"odd", mark + ODD]
        for mark in (b"<x", b"#", b"+", b"+@", b"+select|", b"(~", b"db=")
    ),
    *([b"ACL", b"SETUSER", b"patterns", mark + ODD] for mark in (b"~", b"&", b"%R~")),
    [b"ACL", b"SETUSER", ODD, b"on", b"nopass"],
    [b"AUTH", ODD, ODD],
    [b"SET", ODD, ODD],
    [b"FT.CREATE", ODD, b"PREFIX", b"1", ODD, b"SCHEMA", ODD, b"TAG"],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=odd\nredis.register_function{function_name='f', description='"
        + ODD
        + b"', callback=function() end}",
    ],
    [b"EVAL", b"redis.log(redis.LOG_WARNING, ARGV[1]) return redis.error_reply(ARGV[1])", b"0", ODD],
)
SHOWN = (
    "INFO everything", "CLIENT LIST", "SLOWLOG GET -1", "ACL LIST", "ACL LOG", "CONFIG GET *", "FT._LIST",
    "CLUSTER NODES", "CLUSTER SHARDS", "FUNCTION LIST", "LATENCY DOCTOR", "MEMORY DOCTOR", "CONFIG REWRITE",
)  # fmt: skip


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with running_site(tmp_path_factory.mktemp("site"), "slowlog-log-slower-than 0") as running:
        yield running


def in_texts(argument, _number):
    if "timeout" in argument.name and argument.kind == "double":
        return b"0.001"
    return b"1" if argument.kind in ("integer", "double", "unix-time") else ODD


def requests():
    for name, spec in commands_by_name().items():
        if spec.subcommands or name in NEVER:
            continue
        found = [each for each in samples(spec, lambda *_: ODD) if ODD in each]
        if not name.startswith(DISRUPTIVE):
            found += [each for each in samples(spec, in_texts) if ODD in each and each not in found]
        yield from found


def assert_sound(site):
    for name in PORTS:
        for command in SHOWN:
            reply = site.ask(name, command)
            assert reply, (name, command, site.logs()[-3000:])
            assert b"-ERR internal" not in reply[:20], (name, command, site.logs()[-3000:])
        if port := site.ports[name].get("http-port"):
            with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as answer:
                assert answer.read().decode()
    page = Page(f"http://127.0.0.1:{site.ports['proxy']['http-port']}")
    for name in ("state", "clients", "parameters", "indexes", "users"):
        assert page.ask(name)
    assert "Traceback" not in (logs := site.logs()), logs[logs.find("Traceback") - 300 :][:4000]


@pytest.mark.parametrize("name", PORTS)
def test_in_every_argument(site, name):
    for words in (*STORED, *requests()):
        with site.connect(Door(name, "port")) as line:
            assert b"internal error" not in line.resp(words), (words, site.logs()[-3000:])
    assert_sound(site)
    site.ask("alone", "REPLICAOF NO ONE")


@pytest.mark.parametrize("name", PORTS)
def test_in_every_parameter(site, name):
    with site.connect(Door(name, "port")) as line:
        for parameter in (each.name.encode() for each in EVERY_PARAMETER if each.runtime):
            before = line.resp([b"CONFIG", b"GET", parameter]).split(b"\r\n")[4:5]
            reply = line.resp([b"CONFIG", b"SET", parameter, ODD])
            assert b"internal error" not in reply, (parameter, site.logs()[-3000:])
            if reply == b"+OK\r\n":
                shown = line.resp("INFO everything", "CLUSTER NODES", "CONFIG GET *", "CONFIG REWRITE")
                assert b"internal error" not in shown, (parameter, site.logs()[-3000:])
                assert line.resp([b"CONFIG", b"SET", parameter, *before]) == b"+OK\r\n", parameter
    assert_sound(site)


@pytest.mark.parametrize("door", [each for each in DOORS if each.parameter == "memcached-port"], ids=str)
def test_in_memcacheds_requests(site, door):
    odd = ODD.decode("latin-1")
    asked = (
        f"set {odd}:k 0 0 2\r\n{odd}|get {odd}:k|stats {odd}|stats detail {odd}|{odd} {odd}|config get {odd}"
    )
    for text in ("stats detail on", *asked.split("|"), "stats detail dump", "lru_crawler metadump all"):
        with site.connect(door) as line:
            reply = line.text(text)
            assert reply
            assert b"internal error" not in reply, text
    assert_sound(site)


def test_in_parameters_that_a_process_sends_to_others(site):
    assert site.ask("member", [b"ACL", b"SETUSER", b"members", b">" + ODD]) == b"+OK\r\n"
    odd = [b"masterauth", ODD, b"replica-announce-ip", ODD, b"memcached-nodes", ODD + b":1"]
    for name in PORTS:
        assert site.ask(name, [b"CONFIG", b"SET", *odd]) == b"+OK\r\n", name
    assert site.ask("alone", f"REPLICAOF 127.0.0.1 {site.ports['member']['port']}") == b"+OK\r\n"
    wait_until(lambda: site.says("member", "ROLE", ODD), "it replicates", within_s=60, describe=site.logs)
    with site.connect(Door("router", "memcached-port")) as line:
        assert ODD in line.text("config get cluster")
    assert_sound(site)
    site.ask("alone", "REPLICAOF NO ONE")
