"""Hints for command lines that follow the habits of redis-server and redis-cli.

Each function returns the whole error message, or '' if it has no hint. No message repeats a password.
"""

import re
import shlex
from collections.abc import Collection, Sequence
from itertools import takewhile
from typing import Final

from node.config.redis_conf import BY_ANY_NAME, DIRECTIVES, FIRST_WORDS

MEANT_COMMANDS: Final = {
    "up": ("start", "run", "serve", "server", "create"),
    "down": ("stop", "shutdown", "kill", "quit"),
    "restart": ("reload",),
    "status": ("info", "ping", "check", "ps", "nodes", "cluster"),
    "top": ("monitor", "stat", "hotkeys"),
    "backup FILE.rdb": ("save", "bgsave", "dump", "export", "snapshot"),
    "restore FILE": ("load", "import"),
    "delete --match PATTERN": ("del", "flush", "flushdb", "flushall"),
    "scale": ("reshard", "add-node", "del-node"),
    "follow": ("replicaof", "slaveof", "migrate"),
    "bench": ("benchmark",),
    "--help": ("help",),
    "--version": ("version",),
}
CLIENT_WORDS: Final = ("cli", "shell", "connect", "get", "set", "keys", "scan")
# What was typed, an option that the command must have, and the hint. The first row that fits counts.
MEANT_OPTIONS: Final = (
    (
        ("-a", "--pass", "--password"),
        "--auth",
        "write --set requirepass=PASSWORD, or --auth for a random one",
    ),
    (("-u", "--url"), "--auth", "a cluster starts on this machine, and --router-port P is its clients' port"),
    (("-d", "--daemonize"), "--detach", "write --detach"),
    (("-c", "--include"), "--config", "write --config FILE"),
    (("--cluster-enabled",), "--cluster-mode", "write --cluster-mode enabled or disabled"),
    (
        ("--replicaof", "--slaveof"),
        "--replicas",
        "write --replicas N, or copy a server with grapevine follow",
    ),
    (("--requirepass",), "--exec", "write --set requirepass=PASSWORD to change it, or -a PASSWORD to log in"),
    (("--requirepass", "--auth", "--askpass"), "-a", "to log in, write -a PASSWORD, or set REDISCLI_AUTH"),
    (("-n",), "--db", "write --db N"),
    (("-p",), "--port", "write --port P"),
    (("-c",), "--url", "leave it out, because the command finds all members by itself"),
    (("-s",), "--url", "the command needs a port, so write -p PORT or --dir DIR"),
)


def command_hint(words: Sequence[str]) -> str:
    """For a first word that is no command."""
    first = words[0].lower() if words else ""
    for meant, guesses in MEANT_COMMANDS.items():
        if first in guesses:
            return f"there is no command {first}; did you mean grapevine {meant}?"
    if first in CLIENT_WORDS:
        return f"there is no command {first}: use redis-cli, or any other client of Redis"
    if first.endswith(".conf"):
        return f"to replace a Redis, run grapevine up --drop-in {shlex.quote(words[0])}"
    if _parameter_of(first):
        return "a command comes first: grapevine up --drop-in replaces a Redis"
    if first in ("-h", "-p", "-a", "-u"):
        return (
            f"a command comes first, as in grapevine status {first} ... For Redis's commands, use redis-cli"
        )
    return ""


def order_hint(program: str, words: Sequence[str], commands: Collection[str]) -> str:
    """For options before the command, where redis-cli has them."""
    command = next((word for word in words if word in commands), None)
    if command is None or not words[0].startswith("-"):
        return ""
    return f"options come after the command: {program} {command} OPTIONS"


def option_hint(words: Sequence[str], unknown: Sequence[str], options: Collection[str]) -> str:
    """For the `unknown` ones among the `words` of a command that has these `options`."""
    names = [word.partition("=")[0] for word in unknown]
    for guesses, needed, hint in MEANT_OPTIONS:
        if needed in options and (typed := next((name for name in names if name in guesses), None)):
            return f"there is no option {typed}: {hint}"

    places = [at for at, word in enumerate(words) if word in unknown and _parameter_of(word)]
    if places and "--set" in options:
        return _settings_hint(words, places)
    if "--url" in options and re.fullmatch(r"rediss?://.*|[\w.-]+:\d+", unknown[0]):
        return "an address needs an option: write -h HOST -p PORT, or -u URL"
    return ""


def _parameter_of(word: str) -> str:
    name = word.partition("=")[0][2:].lower()
    return name if word.startswith("--") and name in FIRST_WORDS else ""


def _settings_hint(words: Sequence[str], places: Sequence[int]) -> str:
    """Rewrites each `--name value ...` that begins at one of these places."""
    settings: list[str] = []
    for at in places:
        name = _parameter_of(words[at])
        if name in DIRECTIVES:
            return f"--{name}: {DIRECTIVES[name]}"

        following = takewhile(lambda word: not re.match(r"--|-[a-z]$", word), words[at + 1 :])
        value = " ".join([*words[at].split("=", 1)[1:], *following])
        if name == "user":
            value = "NAME RULES"
        elif name in BY_ANY_NAME and BY_ANY_NAME[name].secret:
            value = "PASSWORD"
        settings += ["--set", f"{name}={value}"]
    return f"a parameter follows --set: write {shlex.join(settings)}"
