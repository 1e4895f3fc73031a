"""Allowed networks, protected mode and required certificates hold at every port of every kind of process.

A process always admits its own machine, by any of its addresses. So the processes run in one network
namespace, and the clients come from two others. test_guards.py has the guards that depend on the user.
"""

import secrets
import ssl
from contextlib import ExitStack, contextmanager

import pytest

from chaos.hosts import HUB, host, inside
from tests.cluster.doors import EXPIRED, FORGED, READS, UNIX_SOCKETS, Door, running_site, ways_at
from tests.cluster.namespaces import machines
from tests.support.memcached_packets import GET, packet, packets
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

HERE, FRIEND, STRANGER = HUB, 1, 2  # machines
KEY, VALUE = "shop:{1}", b"MINE"
NODE = ("port", "tls-port", "http-port")
MEMCACHED = ("memcached-port", "memcached-tls-port")
ROUTER = (*NODE, *MEMCACHED, "router-primary-port", "router-reader-port", "sentinel-port")
PORTS = {"alone": (*NODE, *MEMCACHED), "member": NODE, "proxy": ROUTER, "router": ROUTER}
ROUTERS = ("proxy", "router")
# These ports pass TLS through to a node.
RELAYS = [Door(name, "router-primary-port", over_tls=True) for name in ROUTERS]
RELAYS += [Door("router", "router-reader-port", over_tls=True)]
DOORS = [Door(name, each) for name in PORTS for each in (*PORTS[name], *UNIX_SOCKETS[name])] + RELAYS

# The parameter of each guard, with the values that set it and lift it.
GUARDS = {
    "client-allow": (f"{host(FRIEND)}/32", ""),
    "http-allow": (f"{host(FRIEND)}/32", ""),
    "protected-mode": ("yes", "no"),
    "tls-auth-clients": ("yes", "optional"),
}
HTTP = {
    "metrics": "GET /metrics HTTP/1.1\r\n{}\r\n",
    "console": "GET /console/state HTTP/1.1\r\n{}\r\n",
    "console login": "POST /console/login HTTP/1.1\r\n{}Content-Type: application/json\r\n"
    'Content-Length: 39\r\n\r\n{{"user":"default","password":"made-up"}}',
}


def ways(door):
    if door.parameter == "http-port":
        return list(HTTP) if door.process in ROUTERS else ["metrics"]
    if door.is_memcached:
        return ways_at(door, READS)
    holds_no_data = door.process == "router" and door.parameter in ("port", "tls-port", "unixsocket")
    return ["ping"] if holds_no_data or door.parameter == "sentinel-port" else ["command"]


def outcome(line, way):
    """'served', or 'denied' with an error, or 'closed' without one; else the reply."""
    served, denied = VALUE, b"SERVER_ERROR DENIED"
    if way in HTTP:
        request = HTTP[way].format(f"Host: {host(HERE)}\r\nConnection: close\r\n")
        reply = line.exchange(request.encode(), lambda _: False).partition(b"\r\n")[0]
        served, denied = b"HTTP/1.1 200", b"HTTP/1.1 401"
    elif way == "ping":
        reply, served, denied = line.resp("PING"), b"+PONG", b"-DENIED"
    elif way == "command":
        reply, denied = line.resp(f"GET {KEY}"), b"-DENIED"
    elif way == "binary":  # a refusal is no packet, so only the server's close ends it
        reply = line.exchange(packet(GET, KEY.encode()), lambda got: got[:1] == b"\x81" and packets(got))
    else:
        reply = line.text(f"mg {KEY} v\r\nmn" if way == "meta" else f"get {KEY}")
    return "served" if served in reply else "denied" if reply.startswith(denied) else reply or "closed"


@contextmanager
def connect(site, door, machine, certificate):
    with ExitStack() as stack:
        with inside(machine):
            address = "127.0.0.1" if machine == HERE else host(HERE)
            line = stack.enter_context(site.connect(door, certificate, address))
        yield line


def visit(site, door, way, machine, certificate):
    try:
        with connect(site, door, machine, certificate) as line:
            return outcome(line, way)
    except ssl.SSLError, ConnectionResetError, BrokenPipeError:  # in the handshake
        return "closed"


def expected(guards, door, way, machine, certificate):
    """What the manual promises."""
    is_protected = "protected-mode" in guards and machine != HERE
    if way in HTTP:
        if "http-allow" in guards and machine == STRANGER:
            return "closed"
        return (
            "denied" if way != "metrics" and (machine != HERE or "tls-auth-clients" in guards) else "served"
        )
    if is_protected or ("client-allow" in guards and machine == STRANGER):
        return "closed" if door.is_tls else "denied"
    if "tls-auth-clients" in guards and door.is_tls and certificate in ("", FORGED, EXPIRED):
        return "closed"
    return "served"


def assert_holds(site, guards, doors=DOORS):
    wrong = []
    for door in doors:
        clients = [(machine, "") for machine in ((HERE,) if door.is_unix else (HERE, FRIEND, STRANGER))]
        if door.is_tls:
            clients += [(STRANGER, "somebody")]
        if door.is_tls and "tls-auth-clients" in guards:
            clients += [(HERE, FORGED), (HERE, EXPIRED)]
        for way in ways(door):
            for client in clients:
                got, wanted = visit(site, door, way, *client), expected(guards, door, way, *client)
                if got != wanted:
                    wrong.append(f"{door}, {way}, client {client}: {got}, not {wanted}")
    assert not wrong, "\n".join([f"with {guards}:", *wrong])


def set_everywhere(site, parameter, value):
    for name in site.ports:
        assert site.ask(name, [b"CONFIG", b"SET", parameter.encode(), value.encode()]) == b"+OK\r\n", name


@pytest.fixture(scope="module")
def network():
    with machines(2):
        yield


@contextmanager
def open_site(directory, *lines, ports=PORTS):
    """A site that asks for no password, and that the other machines reach."""
    # Protected mode also refuses members, unless they come by the loopback.
    lines = (f"bind 127.0.0.1 {host(HERE)}", "cluster-announce-ip 127.0.0.1", "protected-mode no", *lines)
    with inside(HERE), running_site(directory, *lines, ports=ports) as site:
        for holder in ("alone", "member"):
            assert site.ask(holder, [b"SET", KEY.encode(), VALUE]) == b"+OK\r\n"
        yield site
        assert [name for name, child in site.children.items() if child.poll() is not None] == []
        assert "Traceback" not in site.logs()


@pytest.fixture(scope="module")
def site(network, tmp_path_factory):
    with open_site(tmp_path_factory.mktemp("site")) as running:
        yield running


@contextmanager
def set_while_running(site, guard):
    set_everywhere(site, guard, GUARDS[guard][0])
    try:
        yield
    finally:
        set_everywhere(site, guard, GUARDS[guard][1])


@pytest.mark.parametrize("guard", GUARDS)
def test_a_guard_set_while_running_refuses_new_clients_and_keeps_the_others(site, guard):
    with ExitStack() as stack:
        earlier = [
            (door, ways(door)[0], stack.enter_context(connect(site, door, STRANGER, "")))
            for door in DOORS
            if door.parameter != "http-port" and not door.is_unix
        ]
        assert [door for door, way, line in earlier if outcome(line, way) != "served"] == []
        with set_while_running(site, guard):
            assert_holds(site, [guard])
            assert [door for door, way, line in earlier if outcome(line, way) != "served"] == []


def test_the_proxy_follows_only_a_config_set_that_the_primaries_accept(site):
    door = Door("proxy", "port")
    assert site.ask("proxy", "CONFIG SET protected-mode yes maxmemory much").startswith(b"-ERR")
    assert site.ask("member", "ACL SETUSER shop on >pw ~* +@all -config") == b"+OK\r\n"
    try:
        wait_until(lambda: site.says("proxy", "ACL USERS", b"shop"), "the proxy knows the user", within_s=60)
        assert b"-NOPERM" in site.ask("proxy", "AUTH shop pw", "CONFIG SET protected-mode yes")
    finally:
        assert site.ask("member", "ACL DELUSER shop") == b":1\r\n"
        for name in ROUTERS:
            wait_until(lambda name=name: not site.says(name, "ACL USERS", b"shop"), name, within_s=60)
    assert visit(site, door, "command", STRANGER, "") == "served"
    try:
        assert site.ask("proxy", "config set timeout 0 Protected-Mode yes") == b"+OK\r\n"
        for each in (door, Door("member", "port")):
            assert visit(site, each, "command", STRANGER, "") == "denied", each
    finally:
        set_everywhere(site, "protected-mode", "no")


def test_a_password_ends_protected_mode(site):
    def set_default(rule):
        for holder in ("alone", "member"):
            assert site.ask(holder, f"ACL SETUSER default {rule}") == b"+OK\r\n"
        wait_until(
            lambda: len({site.ask(name, "ACL LIST") for name in ("member", *ROUTERS)}) == 1,
            "the routers know the users",
            within_s=60,
        )

    with set_while_running(site, "protected-mode"):
        set_default(">made-up")
        try:
            for door in (each for each in DOORS if not each.is_unix):
                for way in (each for each in ways(door) if each != "console"):
                    with connect(site, door, STRANGER, "") as line:
                        if way not in HTTP:
                            line.log_in(way, "default", "made-up")
                        assert outcome(line, way) == "served", (door, way)
        finally:
            set_default("nopass")
        assert_holds(site, ["protected-mode"], [each for each in DOORS if not each.is_tls])


@pytest.mark.usefixtures("network")
def test_guards_of_addresses_set_at_the_start(tmp_path):
    """Protected mode shows on the machine that the lists admit. The lists show once it is lifted."""
    guards = ["client-allow", "http-allow", "protected-mode"]
    with open_site(tmp_path, *(f"{each} {GUARDS[each][0]}" for each in guards)) as site:
        assert_holds(site, guards)
        set_everywhere(site, guards.pop(), "no")
        assert_holds(site, guards)


@pytest.mark.usefixtures("network")
def test_certificates_required_at_the_start_and_routers_without_a_plain_port(tmp_path):
    """At such a router the Sentinel port speaks TLS, and so does the proxy's reader port."""
    keys = tmp_path / "gossip.keys"
    keys.touch(0o600)
    keys.write_text(secrets.token_hex(32))
    ports = PORTS | {name: [each for each in ROUTER if each != "port"] for name in ROUTERS}
    doors = [Door(name, "sentinel-port", over_tls=True) for name in ROUTERS]
    doors += [Door("proxy", "router-reader-port", over_tls=True), *RELAYS]
    others = [each for each in DOORS if "tls" in each.parameter or each.parameter == "http-port"]
    with open_site(tmp_path, f"gossip-key-file {keys}", "tls-auth-clients yes", ports=ports) as site:
        assert_holds(site, ["tls-auth-clients"], doors + others)
        set_everywhere(site, "tls-auth-clients", "optional")
        for guard in ("client-allow", "protected-mode", "tls-auth-clients"):
            with set_while_running(site, guard):
                assert_holds(site, [guard], doors)
