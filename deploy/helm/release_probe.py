"""The program behind `helm test`: uses a release through its Service, as a client would.

It also says whether the release survives the loss of a machine or a zone. A "no" does not fail the test,
because a small Kubernetes cluster cannot do better.

grapevine -m deploy.helm.release_probe redis|memcached|manage HOST PORT KEYS_DIRECTORY [PROXY_PORT]
"""

from __future__ import annotations

import http.client
import secrets
import socket
import sys
from itertools import count
from pathlib import Path
from typing import Final

import trio

from client.call import call, connect
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.databases import WHOLE_FOR_CLUSTER_CLIENTS, selection_of
from client.inspection.discovery import members_at
from client.inspection.machine_loss import machine_loss, zone_loss
from client.login import Login, log_in_as
from client.resp import ErrorReply
from client.tls import speak_tls, trusting
from client.topology import Address, BadView, parse_slots
from foundation.slots import SLOT_COUNT, slot_of
from node.config.config_file import read_password_file

TIMEOUT_MS: Final = 10_000
DNS_CACHE_S: Final = 40  # a new pod's name can resolve to nothing, or to its previous address, for 30 s
EXPIRY_S: Final = 60  # of the test's keys


async def _wait_reachable(address: Address) -> None:
    """Waits up to DNS_CACHE_S. The next request reports a lasting failure."""
    with trio.move_on_after(DNS_CACHE_S):
        while True:
            try:
                await call(address, "PING")
            except NoAnswer:
                await trio.sleep(1)
            else:
                return


async def _probe_redis(entry: Address, proxy: Address | None, prefix: str) -> str:
    """`proxy`: the Service's port for plain clients, if it has one."""
    await _wait_reachable(entry)
    slots = await call(entry, "CLUSTER", "SLOTS", timeout_ms=TIMEOUT_MS)
    if not isinstance(slots, list):  # it shows no cluster
        await _write_and_read(entry, prefix)
        return "wrote and read a key"

    ranges = parse_slots(slots, entry)
    if missing := SLOT_COUNT - sum(each.last - each.first + 1 for each in ranges):
        raise Failed(f"{missing} slots have no primary")
    primaries = {each.primary: range(each.first, each.last + 1) for each in ranges}

    spread = await _spread_databases(entry)
    written = []
    for primary, owned in primaries.items() if spread else ():
        await _wait_reachable(primary)
        key = next(key for key in (f"{prefix}:{n}" for n in count()) if slot_of(key.encode()) in owned)
        await _write_and_read(primary, key, min(spread))
        written.append(primary)
    if proxy is not None:
        await _write_and_read(proxy, prefix)
        written.append(proxy)

    result = "every slot has a primary"
    if written:
        result = f"wrote and read a key at {', '.join(map(str, written))}"
    if 0 not in spread:
        result += f"\n{WHOLE_FOR_CLUSTER_CLIENTS}"
        result += f"\nuntil then, clients must connect to {proxy}" if proxy else ""
    return result


async def _spread_databases(entry: Address) -> frozenset[int]:
    async with connect(entry, TIMEOUT_MS) as router:
        now = await selection_of(router)
    return frozenset({0}) if now is None or now.layout is None else now.layout.spread


async def _write_and_read(address: Address, key: str, database: int = 0) -> None:
    async with connect(address, TIMEOUT_MS) as server:
        if database:
            await server.request("SELECT", database)
        if isinstance(reply := await server.request("SET", key, key, "EX", EXPIRY_S), ErrorReply):
            raise Failed(f"{address} answers SET with: {reply.text}")
        if (value := await server.request("GETDEL", key)) != key.encode():
            raise Failed(f"{address} acknowledged a write and returned {value!r}")


async def _what_it_survives(entry: Address) -> str:
    members = await members_at(entry)
    return f"{machine_loss(members)}\n{zone_loss(members)}"


def _probe_memcached(entry: Address, key: str) -> str:
    with socket.create_connection(entry, TIMEOUT_MS / 1000) as link, link.makefile("rb") as replies:
        link.sendall(f"set {key} 0 {EXPIRY_S} 2\r\nok\r\nget {key}\r\ndelete {key}\r\nquit\r\n".encode())
        reply = replies.read(1024)
    if reply != f"STORED\r\nVALUE {key} 0 2\r\nok\r\nEND\r\nDELETED\r\n".encode():
        raise Failed(f"unexpected reply {reply!r}")
    return "wrote and read a key"


def _probe_manager(entry: Address) -> str:
    connection = http.client.HTTPConnection(*entry, timeout=TIMEOUT_MS / 1000)
    try:
        form = {"Content-Type": "application/x-www-form-urlencoded"}
        connection.request("POST", "/", "Action=DescribeCacheClusters&Version=2015-02-02", form)
        body = connection.getresponse().read(1024)
    finally:
        connection.close()
    if b"MissingAuthenticationToken" not in body:
        raise Failed(f"unexpected reply to an unsigned request: {body!r}")
    return "the API answers and requires signatures"


def use_keys(keys: Path) -> None:
    """Connects with `password` and `ca.crt` of the members' key directory from now on, if they exist."""
    if (keys / "password").exists():
        log_in_as(Login(password=read_password_file(keys / "password")))
    if (keys / "ca.crt").exists():
        speak_tls(trusting(str(keys / "ca.crt")))


def main(protocol: str, entry: Address, keys: Path, proxy_port: int = 0) -> int:
    """Prints the result and returns the exit status. `keys`: as for `use_keys`."""
    use_keys(keys)
    key = f"grapevine:helm-test:{secrets.token_hex(8)}"
    try:
        if protocol == "manage":
            result = _probe_manager(entry)
        elif protocol == "memcached":
            result = _probe_memcached(entry, key)
        else:
            proxy = Address(entry.host, proxy_port) if proxy_port else None
            result = trio.run(_probe_redis, entry, proxy, key)
            result += f"\n{trio.run(_what_it_survives, entry)}"
    except (Failed, NoAnswer, BadView, OSError, http.client.HTTPException) as error:
        print(f"{entry} does not work: {error}", file=sys.stderr)
        return 1
    print(f"{entry}: {result}")
    return 0


if __name__ == "__main__":
    service = Address(sys.argv[2], int(sys.argv[3]))
    sys.exit(main(sys.argv[1], service, Path(sys.argv[4]), *map(int, sys.argv[5:])))
