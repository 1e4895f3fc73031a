"""Real libraries as the clients of `grapevine chaos hiccups`, and through the loss of a machine."""

import argparse
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from chaos.hiccups import cli
from chaos.hiccups.clients import Client
from chaos.hiccups.verdict import Habit
from chaos.lifecycle import machine
from deploy.local.spawn import grapevine_argv
from tests.frameworks.languages import prepare
from tests.frameworks.lost_machine import run
from tests.frameworks.lost_machine.run import LOSSES

TITLE: Final = "the library with its default settings"
# By their folders. In a command, `{}` is the folder's installed copy.
PRODUCERS: Final = {
    "hiccups_python": Client("redis-py", TITLE, Habit.RETRIES, ("{}/venv/bin/python", "{}/producer.py")),
    "hiccups_node": Client("ioredis", TITLE, Habit.SHARES, ("node", "{}/producer.js")),
    "hiccups_go": Client("go-redis", TITLE, Habit.RETRIES, ("{}/job",)),
}
# The optimizing compiler would take the processor from the servers.
JAVA: Final = (
    "java",
    "-XX:TieredStopAtLevel=1",
    "-cp",
    "{0}/target/classes:{0}/target/dependency/*",
    "Roles",
)
# The folder and the command of each program for lost_machine/roles.py.
APPLICATIONS: Final = {
    "lettuce": ("hiccups_java", *JAVA, "lettuce"),
    "jedis": ("hiccups_java", *JAVA, "jedis"),
    "redisson": ("hiccups_java", *JAVA, "redisson"),
    "phpredis": ("hiccups_php", "php", "{}/roles.php"),
    "node-redis": ("hiccups_node", "node", "{}/roles.js", "node-redis"),
    "ioredis": ("hiccups_node", "node", "{}/roles.js", "ioredis"),
    "redis-py": ("hiccups_python", "{}/venv/bin/python", "{}/roles.py"),
    "go-redis": ("hiccups_go", "{}/job", "roles"),
}


def obstacle(programs: Sequence[str] = ("valkey-server",)) -> str:
    """Why a comparison that needs these programs cannot run here; empty if it can."""
    try:
        machine.check_available()
    except machine.Unavailable as error:
        return str(error)
    missing = ", ".join(each for each in programs if not shutil.which(each))
    return missing and f"{missing} is not on PATH (make peers, or the system's packages)"


def build_parser() -> argparse.ArgumentParser:
    clients = dict.fromkeys(APPLICATIONS, "only in the group machines")
    clients |= {client.name: "in all groups" for client in PRODUCERS.values()}
    losses = {kind: loss.title for kind, loss in LOSSES.items()}
    parser = cli.build_parser(clients, {**cli.GROUP_TITLES, "machines": losses})
    parser.prog = "python -m tests.frameworks hiccups"
    return parser


def main(arguments: Sequence[str]) -> int:
    """Takes the options of `grapevine chaos hiccups`, and returns its exit status."""
    parser = build_parser()
    options = parser.parse_args(arguments)
    losses = [kind for kind in options.kinds if kind in LOSSES]
    options.kinds = [kind for kind in options.kinds if kind not in LOSSES]
    if losses and (reason := obstacle(["haproxy"])):
        parser.error(f"the group machines cannot run: {reason}")

    # The run's namespaces reach no registry, so everything is installed first.
    producers = _producers(options.clients) if options.kinds else []
    commands = _applications(options.clients) if losses else {}
    if not producers and not commands:
        parser.error("none of the libraries for these kinds is chosen and can be installed here")

    statuses = [cli.compare(options, producers)] if producers else []
    for kind in losses if commands else ():
        plan = run.Plan(kind, options.program or grapevine_argv([]), options.peer[0], options.set, commands)
        statuses.append(run.compare(plan, keeps_logs=options.keep_logs))
    return max(statuses)


def _producers(names: Sequence[str]) -> list[Client]:
    return [
        replace(client, command=[word.format(place) for word in client.command])
        for folder, client in PRODUCERS.items()
        if client.name in names and (place := prepare(folder))
    ]


def _applications(names: Sequence[str]) -> Mapping[str, Sequence[str]]:
    return {
        name: [word.format(place) for word in command]
        for name, (folder, *command) in APPLICATIONS.items()
        if name in names and (place := prepare(folder))
    }
