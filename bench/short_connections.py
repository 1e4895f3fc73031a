"""Processor time of a connection that asks once and closes, as PHP and serverless functions make them.

grapevine bench short_connections [--count 300] [--rounds 30] [NAME ...]
"""

import argparse
import socket
import ssl
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Final

from bench.harness.client import REPLY_S, Client, CommandRefused
from bench.harness.measure import resting_cpu_ns
from bench.harness.paired import alternate, to_better_peer
from bench.harness.servers import Server, newest_kinds, running, with_tls
from chaos.launching import ServerFailed
from client.ports import BUS_OFFSET
from client.resp import encode_command
from deploy.local.access.certificates import make_certificates

GET: Final = "GET page"
LOGIN: Final = "AUTH page secret"
SETINFO: Final = "CLIENT SETINFO LIB-NAME bench", "CLIENT SETINFO LIB-VER 1.0"


@dataclass(frozen=True, slots=True)
class Visit:
    """What a client sends. It waits for each reply."""

    commands: tuple[str, ...]
    tls: bool = False
    resumes: bool = False


VISITS: Final = {
    "get": Visit((GET,)),
    "auth": Visit((LOGIN, "SELECT 1", GET)),
    "hello": Visit((f"HELLO 3 {LOGIN}", *SETINFO, GET)),
    "subscribe": Visit(("SUBSCRIBE news",)),
    "info": Visit(("INFO", GET)),
    "tls": Visit((LOGIN, GET), tls=True),
    "tls-resumed": Visit((LOGIN, GET), tls=True, resumes=True),
}


def measure(server: Server, visit: Visit, count: int) -> float:
    """The server's processor time for one connection, in us.

    Raises:
        CommandRefused: the server refused a command, or did not resume the TLS session.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # only the server's work counts
    requests = [encode_command(*command.split()) for command in visit.commands]
    session: ssl.SSLSession | None = None
    before_ns = resting_cpu_ns([server.pid])
    for _ in range(count):
        link = socket.create_connection(("127.0.0.1", server.port + BUS_OFFSET * visit.tls), REPLY_S)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if visit.tls:
            link = context.wrap_socket(link, session=session)
        with Client(link) as client:
            for command, request in zip(visit.commands, requests, strict=True):
                # Clients ignore the error with which a Redis before 7.2 answers SETINFO.
                (client.lines if command in SETINFO else client.ask)([request])
            if visit.resumes and isinstance(link, ssl.SSLSocket):
                if session is not None and not link.session_reused:
                    raise CommandRefused(f"{server.name} did not resume the TLS session")
                session = link.session
    return (resting_cpu_ns([server.pid]) - before_ns) / 1000 / count


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="grapevine bench short_connections", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"of {', '.join(VISITS)} (default: all)")
    parser.add_argument("--count", type=int, default=300, help="connections in a round (default: 300)")
    parser.add_argument("--rounds", type=int, default=30, help="the most rounds (default: 30)")
    options = parser.parse_args(words)
    if unknown := set(options.names) - VISITS.keys():
        parser.error(f"unknown: {', '.join(sorted(unknown))}")
    try:
        with ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            make_certificates(directory, ())
            kinds = newest_kinds()
            servers = [
                stack.enter_context(running(with_tls(kind, directory), directory / kind.name))
                for kind in kinds
            ]
            for server in servers:
                with Client(server.port) as client:
                    client.ask([encode_command("ACL", "SETUSER", "page", "on", ">secret", "~*", "+@all")])
            print("us per connection", *(f"{each.name} {each.version}" for each in kinds), "ratio", sep=" | ")
            for name in options.names or VISITS:
                turns = {each.name: partial(measure, each, VISITS[name], options.count) for each in servers}
                costs_us = alternate(turns, float, options.rounds)
                means = (f"{fmean(each):.1f}" for each in costs_us.values())
                print(name, *means, to_better_peer(costs_us) or "-", sep=" | ", flush=True)
    except (CommandRefused, ServerFailed) as error:
        print(f"grapevine bench short_connections: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
