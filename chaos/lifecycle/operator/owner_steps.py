"""The scripts of a server's owner. Each runs with the same random choices on redis-server and on Grapevine.

A step begins and ends with a running server, and returns what the owner has noticed.
"""

from __future__ import annotations

import shutil
import signal
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Final

import trio

from chaos.lifecycle.operator.owned import DATABASES, Owned
from client.connection import NoAnswer
from client.login import Login
from client.resp import ErrorReply, Reply

READER_PORT_OFFSET: Final = 200
BALLAST_COUNT: Final = 300_000
BALLAST_DATABASE: Final = 5
START_S: Final = 3  # about the length of a drop-in's start; a node's is shorter
# What the lines of redis.conf may say. None: there is no such line.
LINES: Final[Mapping[str, tuple[str | None, ...]]] = {
    "save": (None, '""', "900 1"),
    "maxmemory": (None, "50mb", "1gb"),
    "maxmemory-policy": (None, "allkeys-lfu"),
    "timeout": (None, "300"),
    "hz": (None, "20", "30"),
    "user bob": (None, "on >first ~* &* +@all", "on >second ~* &* +@read +@connection"),
    "rename-command SPOP": (None, '""'),
    "rename-command DBSIZE": (None, '""'),
    "pidfile": (None, "redis.pid"),
    "logfile": (None, "redis.log"),
}
CHANGES: Final = (
    "CONFIG SET maxmemory 70mb",
    "CONFIG SET timeout 500",
    "CONFIG SET maxmemory-policy volatile-ttl",
    "CONFIG SET save ",
    "CONFIG SET hz 30",
    "ACL SETUSER eve on >first ~* &* +@all",
    "ACL SETUSER bob reset on >second ~* &* +@all",
    "ACL DELUSER bob",
)


def shown(reply: Reply) -> object:
    """An error's wording differs between versions of Redis."""
    return reply.code if isinstance(reply, ErrorReply) else reply


async def write(server: Owned, rng: Random) -> list[object]:
    replies = []
    for _ in range(rng.randint(2, 5)):
        key = f"key:{rng.randrange(6)}"
        words = ("DEL", key) if rng.random() < 0.2 else ("APPEND", key, str(rng.randrange(100)))
        replies.append(shown(await server.ask(*words, database=rng.choice(DATABASES))))
    return replies


# ---- stops and starts ------------------------------------------------------------------------------------


async def signals(server: Owned, rng: Random) -> object:
    """Ctrl-C or SIGTERM, and perhaps more SIGTERMs from somebody impatient."""
    server.process.send_signal(rng.choice((signal.SIGTERM, signal.SIGINT)))
    pause_s = rng.choice((0.001, 0.05))
    for _ in range(rng.choice((0, 1, 3, 1000))):
        await trio.sleep(pause_s if server.process.poll() is None else 0)
        server.process.terminate()
    status = await server.ended()
    await server.start()
    return status


async def stop_service(server: Owned, _rng: Random) -> object:
    """By default, systemd signals all processes of a unit."""
    server.signal_all(signal.SIGTERM)
    status = await server.ended()
    await server.start()
    return status


async def shutdown(server: Owned, rng: Random) -> object:
    """Once redis-cli has returned, a script may kill what is left, or start the server again."""
    options = [*rng.choice(([], ["save"], ["nosave"])), *rng.sample(["now", "force"], rng.randrange(3))]
    statuses = [await server.cli(["shutdown", *options])]
    then = rng.choice(("kill", "wait", "start"))
    if then == "kill":
        await server.kill()
    elif then == "wait":
        statuses.append(await server.ended())
    await server.start()
    return statuses


async def busy_stop(server: Owned, rng: Random) -> object:
    """Whether a client that writes until the end finds all that was acknowledged."""
    acknowledged = 0
    has_begun = trio.Event()

    async def count() -> None:
        nonlocal acknowledged
        with suppress(NoAnswer):
            while isinstance(reply := await server.ask("INCR", "count"), int):
                acknowledged = reply
                has_begun.set()
        has_begun.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(count)
        await has_begun.wait()
        await (server.stop() if rng.random() < 0.5 else server.cli(["shutdown", "save"]))
    await server.ended()
    await server.start()

    found = await server.ask("GETDEL", "count")
    await server.ask("SAVE")  # the two counts differ, so neither may return
    return isinstance(found, bytes) and int(found) >= acknowledged > 0


async def health_check(server: Owned, _rng: Random) -> object:
    """With data that takes a while to load, PONG must mean that it is there."""
    fill = "for i = 1, ARGV[1] do redis.call('SADD', KEYS[1], 'm' .. i) end"
    await server.ask("EVAL", fill, 1, "ballast", BALLAST_COUNT, database=BALLAST_DATABASE)
    await server.save_and_stop()
    await server.start()

    info = await server.ask("INFO")
    facts = [
        isinstance(info, bytes) and each in info for each in (b"\nloading:0", b"db%d:" % BALLAST_DATABASE)
    ]
    return facts, shown(await server.ask("UNLINK", "ballast", database=BALLAST_DATABASE))


async def wrong_shutdown(server: Owned, rng: Random) -> object:
    return shown(await server.ask("SHUTDOWN", *rng.choice((["save", "nosave"], ["abort"], ["soon"]))))


async def power_failure(server: Owned, _rng: Random) -> None:
    await server.kill()
    await server.start()


async def interrupt_start(server: Owned, rng: Random) -> None:
    """Starts a stopped server, and ends it at any moment."""
    server.spawn()
    await trio.sleep(rng.uniform(0, START_S))
    if rng.random() < 0.5:
        await server.kill()
    else:
        await server.stop()


async def short_start(server: Owned, rng: Random) -> None:
    await server.stop()
    await interrupt_start(server, rng)
    await server.start()


# ---- saves -----------------------------------------------------------------------------------------------


async def save(server: Owned, rng: Random) -> object:
    if rng.random() < 0.5:
        return shown(await server.ask("SAVE"))

    before = await server.ask("LASTSAVE")
    await trio.sleep(1.1 - time.time() % 1)  # LASTSAVE counts whole seconds
    reply = await server.ask("BGSAVE")

    async def has_saved() -> bool:
        return await server.ask("LASTSAVE") != before

    await server.until(has_saved, "move LASTSAVE")
    return shown(reply)


async def remote_copy(server: Owned, _rng: Random) -> object:
    copy = server.home / "remote.rdb"
    return await fetch_dump(server, copy) or await content_of(copy, server)


async def fetch_dump(server: Owned, path: Path) -> int | None:
    """The exit status of `redis-cli --rdb`."""
    status = await server.cli(["--rdb", str(path)])

    async def may_save() -> bool:
        info = await server.ask("INFO", "persistence")
        return isinstance(info, bytes) and b"rdb_bgsave_in_progress:0" in info

    await server.until(may_save, "end its snapshot")  # Redis reaps its child a moment later
    return status


async def content_of(backup: Path, server: Owned) -> object:
    """What a redis-server reads from this dump, or from this directory of an AOF."""
    if not await trio.Path(backup).exists():
        return "no file"
    with TemporaryDirectory(dir=server.home.parent) as home:
        reader = Owned(
            f"Redis with the backup of {server.name}", Path(home), server.first_port + READER_PORT_OFFSET
        )
        if await trio.Path(backup).is_dir():
            reader.edit("appendonly", "yes")
            shutil.copytree(backup, reader.data / "appendonlydir")
        else:
            shutil.copy(backup, reader.dump)

        await reader.start()
        content = await reader.read()
        await reader.kill()
    return content


# ---- redis.conf ------------------------------------------------------------------------------------------


def edit_lines(server: Owned, rng: Random) -> None:
    for start in rng.sample(list(LINES), rng.randint(2, 6)):
        server.edit(start, rng.choice(LINES[start]))
    if server.keeps_rules and not server.line("save"):
        server.edit("save", None)
    if rng.random() < 0.3:
        server.edit("port", str(server.first_port + rng.randrange(3)))
    if rng.random() < 0.3:
        server.edit("requirepass", f"secret-{rng.randrange(3)}")
        server.edit("user default", None)  # Redis's CONFIG REWRITE adds it


async def edit(server: Owned, rng: Random) -> None:
    edit_lines(server, rng)
    await server.stop()
    if rng.random() < 0.2:
        await interrupt_start(server, rng)
    await server.start()


async def change(server: Owned, rng: Random) -> list[object]:
    """Its effects last until the next start."""
    return [shown(await server.ask(*each.split(" "))) for each in rng.sample(CHANGES, rng.randint(1, 3))]


async def rewrite(server: Owned, rng: Random) -> object:
    replies = await change(server, rng)
    if server.keeps_rules and not await server.parameter("save"):
        await server.ask("CONFIG", "SET", "save", "900 1")
    return replies, shown(await server.ask("CONFIG", "REWRITE"))


async def config_command(server: Owned, rng: Random) -> object:
    """`grapevine config set` is CONFIG SET and an edit of that one line."""
    name, value = rng.choice((("timeout", "700"), ("hz", "20"), ("maxmemory", "90mb")))
    if server.program:
        await server.until_healthy()
        status, output = await server.tool("config", "set", name, value)
        return status and output

    await server.ask("CONFIG", "SET", name, value)
    server.edit(name, value)
    return 0


async def look(server: Owned) -> dict[str, object]:
    """The data, and the effects of LINES."""
    found = await server.read()
    for name in (
        "save",
        "maxmemory",
        "maxmemory-policy",
        "timeout",
        "hz",
        "appendonly",
        "pidfile",
        "logfile",
    ):
        found[name] = await server.parameter(name)
    found["port"] = int(await server.parameter("port")) - server.first_port
    for command in ("SPOP none", "DBSIZE"):
        found[command] = shown(await server.ask(*command.split()))

    for login in (Login(), Login("bob", "first"), Login("bob", "second"), Login("eve", "first")):
        with suppress(NoAnswer):
            reply = await server.ask("DEL", "none", login=login)
            found[f"login {login.user} {login.password}"] = shown(reply)

    if name := server.line("pidfile"):
        path = server.data / name
        found["the pid"] = path.exists() and int(path.read_text()) == server.process.pid
    if name := server.line("logfile"):
        found["the log"] = (server.data / name).exists()
    return found


OWNER_STEPS: Final[Mapping[str, Callable[[Owned, Random], Awaitable[object]]]] = {
    step.__name__: step
    for step in (
        signals, stop_service, shutdown, wrong_shutdown, power_failure, short_start, save, remote_copy,
        edit, change, rewrite, config_command, busy_stop, health_check,
    )
}  # fmt: skip
