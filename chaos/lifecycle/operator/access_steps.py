"""An owner's changes of access: passwords, users, the aclfile, TLS, ports and `bind`. See owner_steps.py.

They leave out one difference by design: no edit drops the last password.
"""

from __future__ import annotations

import signal
import socket
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from random import Random
from typing import Final

import trio

from chaos.lifecycle.machine import OWN_HOST
from chaos.lifecycle.operator.owned import Owned
from chaos.lifecycle.operator.owner_certificates import CLIENT_OF, showing
from chaos.lifecycle.operator.owner_steps import interrupt_start, shown
from chaos.lifecycle.operator.visitors import PASSWORDS, beyond, visit_all
from client.login import Login
from client.ports import BUS_OFFSET
from client.resp import Reply
from client.tls import using_tls
from deploy.local.record import existing_record
from deploy.processes import is_alive, send_signal

ADMIN: Final = Login("admin", "root")
ALL: Final = "~* &* +@all"
RIGHTS: Final = (
    ALL,
    f"{ALL} -@dangerous",
    "~app:* +@all",
    "~* +@read +@connection",
    "~* +del",
    "&news +publish",
)
SERVERS: Final = ("server", "other-server", "public")
PORT_COUNT: Final = 4  # two for plain clients, then two for TLS
NETWORK_LINES: Final[Mapping[str, tuple[str | None, ...]]] = {
    "bind": ("127.0.0.1", "0.0.0.0", f"127.0.0.1 {OWN_HOST}"),
    "protected-mode": (None, "yes", "no"),
    "tls-auth-clients": (None, None, "no", "optional"),
    "tls-replication": (None, "yes", "no"),
    "tls-cluster": (None, "yes", "no"),
    "tls-protocols": (None, "TLSv1.2", "TLSv1.3"),
}


class Guarded(Owned):
    """A server whose owner logs in with whatever it requires. The certificates are beside its `home`."""

    ca = ""  # the one that it trusts
    has_admin = False
    has_password = False  # `default` keeps strangers out

    @property
    def aclfile(self) -> Path:
        return self.data / "users.acl"

    def spawn(self) -> None:
        super().spawn()
        self.port = self.port or int(self.line("tls-port"))

        # What commands have changed ends here.
        users = self.aclfile if self.line("aclfile") and self.aclfile.exists() else self.conf
        self.has_admin = f"user {ADMIN.user} " in users.read_text()
        self.ca = Path(self.line("tls-ca-cert-file")).stem

    async def ask(self, *words: bytes | str | int, database: int = 0, login: Login | None = None) -> Reply:
        certificate = CLIENT_OF.get(self.ca, "")
        with using_tls(showing(self.home.parent, certificate) if self.line("port") == "0" else None):
            return await super().ask(*words, database=database, login=ADMIN if self.has_admin else login)

    async def send(self, *commands: str) -> list[object]:
        return [shown(await self.ask(*each.split(" "))) for each in commands]


# ---- files -----------------------------------------------------------------------------------------------


def _login_rules(rng: Random) -> str:
    passwords = " ".join(f">{each}" for each in rng.sample(PASSWORDS, rng.randint(1, 2)))
    return f"{'off' if rng.random() < 0.2 else 'on'} {passwords}"


def _user_lines(server: Guarded, rng: Random) -> list[str]:
    server.has_password |= rng.random() < 0.5
    logins = {name: _login_rules(rng) for name in rng.sample(("bob", "eve"), rng.randrange(3))}
    logins["default"] = _login_rules(rng) if server.has_password else "on nopass"
    lines = [f"user {name} {login} {rng.choice(RIGHTS)}\n" for name, login in logins.items()]
    return [*lines, f"user {ADMIN.user} on >{ADMIN.password} {ALL}\n"]


def write_users(server: Guarded, rng: Random, kind: str = "") -> None:
    """Replaces all lines about logins."""
    for start in ("user", "requirepass", "aclfile"):
        server.edit(start, None)
    kind = kind or rng.choice(("password", "lines", "aclfile"))
    server.has_admin = kind != "password"

    if kind == "lines":
        server.conf.write_text("".join([server.conf.read_text(), *_user_lines(server, rng)]))
    elif kind == "aclfile":
        server.aclfile.write_text("".join(_user_lines(server, rng)))
        server.edit("aclfile", rng.choice((str(server.aclfile), server.aclfile.name)))
    elif server.has_password or rng.random() < 0.6:
        server.has_password = True
        server.edit("requirepass", rng.choice(PASSWORDS))

    server.password = server.line("requirepass")
    server.edit("masterauth", rng.choice((None, server.password or "first")))
    server.edit("masteruser", rng.choice((None, None, "bob")))


def _tls_files(server: Guarded, name: str, ca: str) -> dict[str, str]:
    files = {"tls-cert-file": f"{name}.crt", "tls-key-file": f"{name}.key", "tls-ca-cert-file": f"{ca}.crt"}
    return {parameter: str(server.home.parent / file) for parameter, file in files.items()}


def write_network(server: Guarded, rng: Random) -> None:
    """Replaces all lines about addresses, ports and TLS."""
    for start, choices in NETWORK_LINES.items():
        server.edit(start, rng.choice(choices))

    has_plain, has_tls = rng.choice(((True, False), (True, True), (False, True)))
    server.edit("port", str((server.first_port + rng.randrange(2)) * has_plain))
    server.edit("tls-port", str(server.first_port + rng.randrange(2, PORT_COUNT)) if has_tls else None)
    server.ca = rng.choice(list(CLIENT_OF))
    for parameter, path in _tls_files(server, rng.choice(SERVERS), server.ca).items():
        server.edit(parameter, path if has_tls else None)
    if not has_tls:  # Redis would not start
        server.edit("tls-replication", None)
        server.edit("tls-cluster", None)


# ---- steps -----------------------------------------------------------------------------------------------


async def edit_users(server: Guarded, rng: Random) -> None:
    await server.stop()
    write_users(server, rng)
    if rng.random() < 0.2:
        await interrupt_start(server, rng)
    await server.start()


async def edit_network(server: Guarded, rng: Random) -> None:
    await server.stop()
    write_network(server, rng)
    if rng.random() < 0.2:
        await interrupt_start(server, rng)
    await server.start()


async def wrong_edit(server: Guarded, rng: Random) -> object:
    """One wrong line among the edits fails the start, and the owner puts the old file back."""
    await server.stop()
    text = server.conf.read_text()
    ca = server.ca
    write_network(server, rng)
    server.edit(*rng.choice((("aclfile", "missing.acl"), ("user typo", "on +nothing"))))
    server.spawn()
    status = await server.ended()

    server.conf.write_text(text)
    server.ca = ca
    await server.start()
    return status


async def rolling_edit(server: Guarded, rng: Random) -> object:
    """Redis cannot keep a command's change through a restart, so both begin with a cold start."""
    await server.stop()
    await server.start()
    write_users(server, rng)
    if server.cluster is not None:
        await server.until_healthy()
        status, output = await server.tool("restart", "--config", str(server.conf))
        return status and output

    await server.stop()
    await server.start()
    return 0


async def rolling_restart(server: Guarded, _rng: Random) -> object:
    """It keeps what commands have changed. Redis and the node run on."""
    if server.cluster is None:
        return 0
    await server.until_healthy()
    status, output = await server.tool("restart")
    return status and output


async def _perhaps_save(server: Guarded, rng: Random) -> list[object]:
    if rng.random() < 0.5:
        return []
    return await server.send("ACL SAVE" if server.line("aclfile") else "CONFIG REWRITE")


async def acl_commands(server: Guarded, rng: Random) -> object:
    replies = await server.send(f"ACL SETUSER {ADMIN.user} on >{ADMIN.password} {ALL}")
    server.has_admin = True
    for name in rng.sample(("default", "bob", "eve"), rng.randint(1, 3)):
        change = rng.choice(("", "off", "-@dangerous", f"reset {_login_rules(rng)} {rng.choice(RIGHTS)}"))
        replies += await server.send(f"ACL SETUSER {name} {change}" if change else f"ACL DELUSER {name}")
        server.has_password |= name == "default" and change.startswith(("off", "reset"))
    return replies, await _perhaps_save(server, rng)


async def set_password(server: Guarded, rng: Random) -> object:
    """Under Sentinel, a script also sets `masterauth`."""
    password = rng.choice(PASSWORDS)
    names = rng.choice((["requirepass"], ["masterauth", "requirepass"]))
    replies = await server.send(*(f"CONFIG SET {name} {password}" for name in names))
    if replies[-1] == b"OK":
        server.password = password
        server.has_password = True
    return replies, await server.parameter("requirepass"), await _perhaps_save(server, rng)


async def acl_load(server: Guarded, rng: Random) -> object:
    """Until the file is loaded, it must change nothing, even if a process restarts. Nor must a wrong one."""
    if not server.line("aclfile"):
        await server.stop()
        write_users(server, rng, "aclfile")
        await server.start()

    lines = _user_lines(server, rng)
    server.aclfile.write_text("".join([*lines, "user typo on +nothing\n"]))
    refusal = await server.send("ACL LOAD")
    if rng.random() < 0.3:
        await crash(server, rng)
    before = await look_at_access(server)

    server.aclfile.write_text("".join(lines))
    return refusal, before, await server.send("ACL LOAD")


async def set_network(server: Guarded, rng: Random) -> object:
    ca = rng.choice(list(CLIENT_OF))
    values = {"protected-mode": rng.choice(("yes", "no"))}
    if server.line("tls-port"):
        values["tls-auth-clients"] = rng.choice(("yes", "no", "optional"))
        values |= _tls_files(server, rng.choice(SERVERS), ca)

    reply = await server.ask("CONFIG", "SET", *(word for pair in values.items() for word in pair))
    server.ca = ca
    return shown(reply), await server.send(*rng.choice(([], ["CONFIG REWRITE"])))


async def crash(server: Guarded, rng: Random) -> None:
    """The drop-in's routers die, or one node after the other, which is a failover. Redis runs on."""
    kind = rng.choice(("node", "router"))
    if (directory := server.cluster) is None:
        return

    await server.until_healthy()
    await server.send("SAVE")
    for each in existing_record(directory).started:
        if each.kind == kind:
            send_signal(each.key, signal.SIGKILL)
            await _until_restarted(server, directory, each.key.pid)


async def _until_restarted(server: Guarded, directory: Path, pid: int) -> None:
    async def all_run() -> bool:
        return all(each.key.pid != pid and is_alive(each.key) for each in existing_record(directory).started)

    await server.until(all_run, "restart its process")
    await server.until_healthy()


# ---- what is compared ------------------------------------------------------------------------------------


async def look_at_access(server: Guarded) -> dict[str, object]:
    """Who gets in at each port that redis.conf may name. A drop-in's other ports must add nothing."""
    folder = server.home.parent
    ports = [
        await trio.to_thread.run_sync(visit_all, server.first_port + offset, folder)
        for offset in range(PORT_COUNT)
    ]
    found = await server.read() | {"the users": await server.ask("ACL", "USERS")}
    for offset, visits in enumerate(ports):
        for visitor, visit in visits.items():
            where = f"port +{offset} from {visitor.host} with {visitor.certificate or 'no certificate'}"
            found |= {f"{where}, {each}": visit.certificate_seen or "allowed" for each in visit.allowed}
    if server.cluster is None:
        return found

    await server.until_healthy()
    plan = existing_record(server.cluster).plan(server.cluster)
    for port in (*plan.node_ports, *plan.own_ports):
        if more := beyond(await trio.to_thread.run_sync(visit_all, port, folder), ports):
            found[f"port {port} also admits"] = more[0]

    info = await server.ask("INFO", "cluster")
    if isinstance(info, bytes) and b"grapevine_gossip_sealed:0" in info:
        found["the bus"] = "has no key"
    for port in (*plan.node_ports, *plan.own_ports):
        if _is_reachable(port) or _is_reachable(port + BUS_OFFSET):
            found[f"port {port}"] = "listens for other machines"
    return found


def _is_reachable(port: int) -> bool:
    with socket.socket() as sock:
        return sock.connect_ex((OWN_HOST, port)) == 0


ACCESS_STEPS: Final[Mapping[str, Callable[[Guarded, Random], Awaitable[object]]]] = {
    step.__name__: step
    for step in (
        edit_users,
        edit_network,
        wrong_edit,
        rolling_edit,
        rolling_restart,
        acl_commands,
        set_password,
        acl_load,
        set_network,
        crash,
    )
}
