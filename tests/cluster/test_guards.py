"""Every guard holds at every port of every kind of process, in every protocol.

The guards are set at the start in one run, and on running processes with warm caches in the other. The guards
that refuse a connection before its first request are in test_connection_guards.py.
"""

import itertools
import stat
from contextlib import ExitStack

import pytest

from tests.cluster.doors import DOORS, READS, REMOVALS, UNIX_SOCKETS, Door, running_site, ways_at, wrapped
from tests.console.visit import Page
from tests.support import memcached_packets as binary
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

OWN, OTHER = "shop:{1}", "payroll:{1}"
MINE, SECRET = b"MINE", b"PAYROLL"
ORDINARY = "+@all -@admin -@dangerous"
USERS = {
    "default": "on >root ~* &* +@all",
    "shop": f"on >pw ~shop:* {ORDINARY}",
    "reader": "on >pw ~* +get +mget +multi +exec +eval +eval_ro",
    "writer": f"on >pw %W~* %R~shop:* {ORDINARY} -del",
    "elsewhere": f"on >pw ~* db=1 {ORDINARY}",
    "retired": "off >pw ~* +@all",
}
HOLDERS = ("alone", "member")  # of data, and of users


def holder_of(door):
    return "alone" if door.process == "alone" else "member"


def set_user(site, name, rules):
    for holder in HOLDERS:
        assert site.ask(holder, f"ACL SETUSER {name} reset {rules}") == b"+OK\r\n"
    settle(site)


def settle(site):
    wait_until(
        lambda: len({site.ask(name, "ACL LIST") for name in ("member", "proxy", "router")}) == 1,
        "the routers know the users",
        within_s=60,
    )


def serves(door, way):
    """The proxy takes MEMCACHED only from its own memcached ports."""
    return not (way == "wrapped" and door.process == "proxy")


@pytest.fixture(scope="module", params=["at the start", "while running"])
def site(request, tmp_path_factory):
    at_start = request.param == "at the start"
    lines = [f"user {name} {rules}" for name, rules in USERS.items() if at_start]
    with running_site(tmp_path_factory.mktemp("site"), *lines) as running, ExitStack() as stack:
        for holder in HOLDERS:
            assert running.ask(holder, f"MSET {OWN} MINE {OTHER} PAYROLL") == b"+OK\r\n"
        if not at_start:  # these clients stay, and keep the routers' connections without a login open
            for door in DOORS:
                for way in ways_at(door, READS):
                    line = stack.enter_context(running.connect(door))
                    assert (SECRET in READS[way](line, OWN, OTHER)) == serves(door, way), (door, way)
            for name, rules in USERS.items():
                set_user(running, name, rules)
        yield running
        assert [name for name, child in running.children.items() if child.poll() is not None] == []
        assert "Traceback" not in running.logs()


def cells(site, door, ways, user, password="pw", certificate=""):
    """A new connection for each way at this door, once cold and once after it has read its own key."""
    for way, warm in itertools.product(ways_at(door, ways), (False, True)):
        with site.connect(door, certificate) as line:
            if user:
                line.log_in(way, user, password)
            if warm:
                for each in ways_at(door, READS) if not door.is_memcached else [way]:
                    READS[each](line, OWN, OWN)
            yield way, line


def assert_data_stays(site):
    for holder in HOLDERS:
        assert SECRET in site.ask(holder, f"GET {OTHER}"), holder


@pytest.mark.parametrize("door", DOORS, ids=str)
def test_a_user_reads_what_its_rules_allow(site, door):
    for user, password, key, value in (("shop", "pw", OWN, MINE), ("default", "root", OTHER, SECRET)):
        for way, line in cells(site, door, READS, user, password):
            assert (value in READS[way](line, OWN, key)) == serves(door, way), (user, way)


@pytest.mark.parametrize("door", DOORS, ids=str)
def test_nobody_else_reads_a_key(site, door):
    logins = [("", ""), ("default", "wrong"), ("nobody", "pw"), ("retired", "pw")]
    for user, password in (*logins, ("shop", "pw"), ("writer", "pw"), ("elsewhere", "pw")):
        for way, line in cells(site, door, READS, user, password):
            assert SECRET not in READS[way](line, OWN, OTHER), (user, way)


@pytest.mark.parametrize("door", DOORS, ids=str)
def test_nobody_else_removes_a_key(site, door):
    for user in ("", "retired", "shop", "reader", "writer", "elsewhere"):
        for way, line in cells(site, door, REMOVALS, user):
            assert b"OK\r\n" not in REMOVALS[way](line, OWN, OTHER).removeprefix(b"+OK\r\n"), (user, way)
        assert_data_stays(site)


@pytest.mark.parametrize("door", [each for each in DOORS if each.is_tls and each.process != "proxy"], ids=str)
def test_a_certificate_names_the_user(site, door):
    for way, line in cells(site, door, READS, "", certificate="shop"):
        assert MINE in READS[way](line, OWN, OWN), way
        assert SECRET not in READS[way](line, OWN, OTHER), way
    for name in ("retired", "nobody"):
        for way, line in cells(site, door, READS, "", certificate=name):
            assert MINE not in READS[way](line, OWN, OWN), (name, way)


@pytest.mark.parametrize(
    "door", [*DOORS, *(Door("router", each) for each in ("port", "unixsocket", "sentinel-port"))], ids=str
)
def test_a_request_before_the_login_is_small(site, door):
    large = b"x" * 20_000
    if door.is_memcached:
        unfinished = [b"get " + large, binary.store(b"k", large * 2)[:-1]]
    else:
        unfinished = [b"*2\r\n$4\r\nECHO\r\n$20000\r\n", b"*11\r\n"]
    for data in unfinished:
        with site.connect(door) as line:
            line.exchange(data, lambda _: False)  # times out unless the server closes


@pytest.mark.parametrize("door", [each for each in DOORS if each.is_memcached], ids=str)
def test_a_login_lifts_the_limits_for_the_requests_behind_it(site, door):
    with site.connect(door) as line:
        data = b"set k 0 0 7\r\nshop pw\r\nset shop:large 0 0 30000\r\n" + b"x" * 30_000 + b"\r\n"
        assert line.exchange(data, lambda got: got.count(b"\n") == 2) == b"STORED\r\n" * 2


@pytest.mark.parametrize("door", [each for each in DOORS if each.is_memcached], ids=str)
def test_memcacheds_rare_requests_need_permissions(site, door):
    asked = ("lru_crawler metadump all", "stats cachedump 1 0", "stats detail dump", "stats conns")
    for text in (*asked, "stats reset", "cache_memlimit 8"):
        with site.connect(door) as line:
            line.log_in("text", "shop", "pw")
            assert b"_ERROR" in line.text(text), text


def test_unix_sockets_have_the_configured_permissions(site):
    for name, parameters in UNIX_SOCKETS.items():
        for door in (Door(name, each) for each in parameters):
            assert stat.S_IMODE(site.path(door).stat().st_mode) == 0o660, door


def test_a_disabled_command_has_no_second_name(site):
    for holder in HOLDERS:
        blocked = b"flushdb blocked keys blocked config blocked del blocked"
        assert site.ask(holder, [b"CONFIG", b"SET", b"rename-commands", blocked]) == b"+OK\r\n"
    try:
        for door in DOORS:
            for way, line in cells(site, door, REMOVALS, "default", "root"):
                if door.process != "proxy" or door.is_memcached or way != "transaction":
                    REMOVALS[way](line, OWN, OTHER)
                for text in (
                    ("lru_crawler metadump all", "cache_memlimit 8") if way in ("text", "wrapped") else ()
                ):
                    reply = line.text(text) if way == "text" else line.resp(wrapped(text))
                    assert b"ERR" in reply, (door, text)
            assert_data_stays(site)
    finally:
        for holder in HOLDERS:
            assert site.ask(holder, [b"CONFIG", b"SET", b"rename-commands", b""]) == b"+OK\r\n"


@pytest.mark.parametrize("change", ["ACL SETUSER guest resetkeys ~shop:*", "ACL DELUSER guest"])
def test_a_revocation_reaches_open_connections_and_caches(site, change):
    set_user(site, "guest", f"on >pw ~* {ORDINARY}")
    with ExitStack() as stack:
        lines = [
            (door, way, stack.enter_context(site.connect(door)))
            for door in DOORS
            for way in ways_at(door, READS)
        ]
        for door, way, line in lines:
            line.log_in(way, "guest", "pw")
            assert (SECRET in READS[way](line, OWN, OTHER)) == serves(door, way), (door, way)
        hot = next(line for door, way, line in lines if (door, way) == (Door("proxy", "port"), "command"))

        def is_cached():
            hot.resp(*[f"GET {OTHER}"] * 500)
            return b"grapevine_hot_key_answers:0\r\n" not in site.ask("proxy", "INFO cluster")

        wait_until(is_cached, "the proxy answers from its cache")
        for holder in HOLDERS:
            assert site.ask(holder, change) in (b"+OK\r\n", b":1\r\n")
        settle(site)
        assert SECRET not in hot.resp(f"GET {OTHER}")
        for door, way, line in lines:
            assert SECRET not in READS[way](line, OWN, OTHER), (door, way)


@pytest.mark.parametrize("door", [Door(name, "port") for name in (*HOLDERS, "proxy")], ids=str)
def test_a_woken_command_is_admitted_again(site, door):
    holder = holder_of(door)
    set_user(site, "guest", f"on >pw ~* {ORDINARY}")
    with site.connect(door) as line:
        line.log_in("command", "guest", "pw")
        line.socket.sendall(b"BLPOP queue 0\r\n")
        wait_until(lambda: b"blocked_clients:1" in site.ask(holder, "INFO clients"), "it waits")
        set_user(site, "guest", f"on >pw ~shop:* {ORDINARY}")
        assert site.ask(holder, "RPUSH queue job", "DEL queue") == b":1\r\n:1\r\n"
        assert line.exchange(b"", bool).startswith(b"-NOPERM")


def test_the_proxy_lends_no_connection_to_another_user(site):
    door, peek = Door("proxy", "port"), f"EVAL return(redis.call('get',ARGV[1])) 1 {OWN} {OTHER}"
    with site.connect(door) as line:
        replies = line.resp("AUTH root", f"WATCH {OWN}", "AUTH shop pw", "MULTI", peek, "EXEC")
        assert replies.endswith(b"*-1\r\n")
    with site.connect(door) as line:
        assert b"ACL failure" in line.resp("AUTH shop pw", f"WATCH {OWN}", "MULTI", peek, "EXEC")


def test_only_members_act_as_another_user(site):
    set_user(site, "guest", "on >pw ~shop:* +@all")
    with site.connect(Door("member", "port")) as line:
        assert SECRET not in line.resp("AUTH guest pw", "GRAPEVINE ACT-AS default", f"GET {OTHER}")
    assert site.ask("member", "GRAPEVINE ACT-AS shop", "ACL WHOAMI") == b"+OK\r\n$4\r\nshop\r\n"
    assert site.ask("member", "GRAPEVINE ACT-AS retired").startswith(b"-WRONGPASS")


def test_the_sentinel_port_changes_nothing_without_full_rights(site):
    for login in ((), ("AUTH shop pw",)):
        with site.connect(Door("router", "sentinel-port")) as line:
            assert b"-NO" in line.resp(*login, "CLIENT LIST"), login


def test_the_console_is_a_client_like_any_other(site):
    url = f"http://127.0.0.1:{site.ports['proxy']['http-port']}"
    set_user(site, "guest", "on nopass ~* &* +@all")
    Page(url).ask("state", status=401)
    foreign = Page(url, host="rebound.example.test")  # only a header
    foreign.ask("login", {"user": "guest", "password": "made-up"}, status=403)
    foreign.ask("login", {"user": "default", "password": "root"})
    assert foreign.state()["members"]
    local = Page(url)
    local.ask("login", {"user": "guest", "password": "made-up"})
    assert local.state()["members"]
    local.host = foreign.host
    local.ask("state", status=403)
