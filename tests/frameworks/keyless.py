"""Subscriptions, scripts, scans and flushes by one library with its default settings.

    python -m tests.frameworks.keyless LANGUAGE PROGRAM...

No key says where these go, so each library picks among the listed addresses in its own way, some at random.
Hence the rounds, each with a new client. The program reads one call from each line:

    connect                                 closes the client, and makes a new one
    subscribe|psubscribe|ssubscribe NAME    returns when the library says that it listens
    publish|spublish CHANNEL TEXT
    hear                                    the next message's text
    load SCRIPT, evalsha DIGEST KEY, exists DIGEST, unload (SCRIPT FLUSH)
    set KEY, scan PATTERN, keys PATTERN, dbsize, flushdb, flushall

It answers with a line: + and the result, - and an error, or ? if the library has no such call.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from redis import Redis
from redis.cluster import RedisCluster
from redis.exceptions import NoScriptError

from tests.frameworks.languages import INSTALLED, command

ROUNDS: Final = 8
KEYS: Final = sorted(f"key:{number}" for number in range(60))  # on every shard


class Failed(Exception):
    """The library has raised an error."""


class Lacking(Exception):
    """The library has no such call."""


class Library:
    """The program at the other end of the lines."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def __call__(self, *words: str) -> str:
        print(*words, file=self._process.stdin, flush=True)
        line = self._process.stdout.readline().rstrip("\n")
        if line == "?":
            raise Lacking
        if not line.startswith("+"):
            raise Failed(f"{words[0]}: {line[1:] or 'the program has ended'}")
        return line[1:]


@contextmanager
def driving(language: str, *program: str) -> Iterator[Library]:
    words, pipe = command(language, *program), subprocess.PIPE
    with subprocess.Popen(words, cwd=INSTALLED / language, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            yield Library(process)
        finally:
            process.kill()


def _same(wanted: object, found: object) -> None:
    assert found == wanted, f"wanted {wanted}, found {found}"


def _deliver(library: Library, verb: str, channel: str) -> None:
    """The second message shows that the first came only once."""
    for text in (f"{channel}:first", f"{channel}:second"):
        library(verb, channel, text)
        _same(text, library("hear"))


def channels(library: Library, witness: Redis, turn: int) -> None:
    library("subscribe", f"channel{turn}")
    _deliver(library, "publish", f"channel{turn}")


def patterns(library: Library, witness: Redis, turn: int) -> None:
    library("psubscribe", f"pattern{turn}.*")
    _deliver(library, "publish", f"pattern{turn}.rain")


def shard_channels(library: Library, witness: Redis, turn: int) -> None:
    library("ssubscribe", f"shard{turn}")
    _deliver(library, "spublish", f"shard{turn}")


def scripts(library: Library, witness: Redis, turn: int) -> None:
    script = f"return(KEYS[1]..'/{turn}')"
    digest = hashlib.sha1(script.encode()).hexdigest()
    _same(digest, library("load", script))
    _same([True], witness.script_exists(digest))
    for key in KEYS[:12]:
        _same(f"{key}/{turn}", library("evalsha", digest, key))
    _same("true", library("exists", digest))
    _same("false", library("exists", "0" * 40))
    library("unload")
    for key in KEYS[:12]:
        with suppress(NoScriptError):
            witness.evalsha(digest, 1, key)
            raise AssertionError(f"the shard of {key} has kept the script")


def scans(library: Library, witness: Redis, turn: int) -> None:
    witness.flushall()
    for key in (*KEYS, "other"):
        library("set", key)
    _same(KEYS, sorted(library("scan", "key:*").split()))
    _same(KEYS, sorted(library("keys", "key:*").split()))
    _same(len(KEYS) + 1, int(library("dbsize")))


def flushes(library: Library, witness: Redis, turn: int) -> None:
    for verb in ("flushdb", "flushall"):
        for key in KEYS:
            witness.set(key, "x")
        library(verb)
        _same(0, witness.exists(*KEYS))


CHECKS: Final = (channels, patterns, shard_channels, scripts, scans, flushes)


def main(*program: str) -> int:
    kind = RedisCluster if os.environ["REDIS_MODE"] == "cluster" else Redis
    passed = dict.fromkeys(CHECKS, 0)
    failures: Counter[str] = Counter()
    with kind(host="127.0.0.1", port=int(os.environ["REDIS_PORT"])) as witness, driving(*program) as library:
        for turn in range(ROUNDS):
            library("connect")
            for check in list(passed):
                try:
                    check(library, witness, turn)
                except Lacking:
                    assert check is shard_channels, f"{check.__name__} needs a call that the program lacks"
                    del passed[check]
                except (Failed, AssertionError) as error:
                    failures[f"{check.__name__}: {error}"[:300]] += 1
                else:
                    passed[check] += 1
    for text, count in failures.items():
        print(f"{count} x {text}")
    print(", ".join(f"{check.__name__} {count}/{ROUNDS}" for check, count in passed.items()))
    return bool(failures)


if __name__ == "__main__":
    raise SystemExit(main(*sys.argv[1:]))
