"""Lists what listens on a machine, and tries it as a stranger would, with each protocol."""

import json
import os
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import NamedTuple

import redis

from chaos.hosts import host, inside
from chaos.launching import ServerProcess
from client.topology import is_loopback
from deploy.local.spawn import grapevine_argv

NOBODY = 65534
SILENCE_S = 2
STRANGERS_PORT = 4000
API = b"Action=DescribeCacheClusters&Version=2015-02-02"
HTTP = b"%b HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b"
# The request of each protocol, and how a reply that serves it begins.
PROTOCOLS = {
    "redis": (b"*1\r\n$4\r\nPING\r\n", b"+PONG"),
    "memcached": (b"get nothing\r\n", b"END"),
    "metrics": (HTTP % (b"GET /metrics", 0, b""), b"HTTP/1.1 200"),
    "console": (HTTP % (b"GET /console/state", 0, b""), b"HTTP/1.1 200"),
    "api": (HTTP % (b"POST /", len(API), API), b"HTTP/1.1 200"),
}


class Listener(NamedTuple):
    kind: str  # tcp, udp or u_str
    host: str  # or the name of a Unix socket
    port: int

    @property
    def is_wide(self):
        return self.kind != "u_str" and not is_loopback(self.host)


def listeners(machine):
    with inside(machine):
        listing = subprocess.run(["ss", "-Hnltux"], check=True, capture_output=True, text=True).stdout

    found = set()
    for kind, _, _, _, place, *_ in map(str.split, listing.splitlines()):
        if kind in ("tcp", "udp"):
            address, _, port = place.rpartition(":")
            found.add(Listener(kind, address.strip("[]").partition("%")[0], int(port)))
        elif kind.startswith("u_"):
            found.add(Listener("u_str", place, 0))
    return found


def served_elsewhere(machine, stranger, directory):
    """What `machine` serves to the machine `stranger`, as `port protocol`."""
    wide = {each._replace(host=host(machine)) for each in listeners(machine) if each.is_wide}
    with inside(stranger):
        return {*_served(wide), *_joined(wide, host(stranger), directory)}


def served_to_another_user(machine, directory):
    """Likewise, for a user of that machine who cannot read the owner's files."""
    reachable = {"0.0.0.0": "127.0.0.1", "::": "::1"}
    found = {each._replace(host=reachable.get(each.host, each.host)) for each in listeners(machine)}
    reading, writing = os.pipe()
    with inside(machine):
        if (pid := os.fork()) == 0:
            try:
                os.setgroups([])
                os.setgid(NOBODY)
                os.setuid(NOBODY)
                os.write(writing, json.dumps(_served(found)).encode())
            finally:
                os._exit(0)

        os.close(writing)
        with open(reading) as pipe:
            served = json.load(pipe)
        os.waitpid(pid, 0)
        return {*served, *_joined(found, "127.0.0.1", directory)}


def _served(found):
    attempts = [
        (each, protocol, has_tls)
        for each in found
        for protocol in PROTOCOLS
        for has_tls in (False, True)
        if each.kind != "udp"
    ]
    with ThreadPoolExecutor(max(1, len(attempts))) as pool:  # threads inherit the namespace
        outcomes = list(pool.map(lambda attempt: _is_served(*attempt), attempts))
    return [
        f"{each.port or each.host} {protocol}"
        for (each, protocol, _), is_served in zip(attempts, outcomes, strict=True)
        if is_served
    ]


def _is_served(listener, protocol, has_tls):
    request, served = PROTOCOLS[protocol]
    with suppress(OSError), closing(_connected(listener)) as plain:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        with context.wrap_socket(plain) if has_tls else plain as link:
            link.sendall(request)
            reply = link.recv(100)
            return bool(reply) and not has_tls if listener.kind == "u_str" else reply.startswith(served)
    return False


def _connected(listener):
    if listener.kind == "tcp":
        return socket.create_connection((listener.host, listener.port), SILENCE_S)

    link = socket.socket(socket.AF_UNIX)
    link.settimeout(SILENCE_S)
    link.connect_ex(listener.host.replace("@", "\0", 1))  # if it fails, so does the request
    return link


def _joined(found, own_host, directory):
    """The cluster buses that let a real node without a key in."""
    buses = sorted((each.host, each.port) for each in found if each.kind == "udp" and ":" not in each.host)
    if not buses:
        return []

    words = ["node", "--cluster", f"--port={STRANGERS_PORT}", f"--bind={own_host}", "--set=protected-mode=no"]
    argv = grapevine_argv([*words, f"--dir={directory / own_host}"])
    with (
        ServerProcess("a stranger's node", argv, directory / "stranger.log") as process,
        redis.Redis(own_host, STRANGERS_PORT, retry=None) as node,
    ):
        process.wait_ready(lambda: _is_served(Listener("tcp", own_host, STRANGERS_PORT), "redis", False))
        return [f"{port} bus" for bus_host, port in buses if _meets(node, bus_host, port)]


def _meets(node, bus_host, bus_port):
    with suppress(redis.ResponseError):
        return node.execute_command("CLUSTER", "MEET", bus_host, 1, bus_port)
    return False
