"""The real redis-py, ioredis and go-redis as the clients of `grapevine chaos hiccups`."""

import shutil
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from chaos.hiccups import cli
from chaos.hiccups.clients import Client
from chaos.hiccups.verdict import Habit
from chaos.lifecycle import machine
from tests.frameworks.languages import prepare

TITLE: Final = "the library with its default settings"
# By their folders. In a command, `{}` is the folder's installed copy.
LIBRARIES: Final = {
    "hiccups_python": Client("redis-py", TITLE, Habit.RETRIES, ("{}/venv/bin/python", "{}/producer.py")),
    "hiccups_node": Client("ioredis", TITLE, Habit.SHARES, ("node", "{}/producer.js")),
    "hiccups_go": Client("go-redis", TITLE, Habit.RETRIES, ("{}/job",)),
}


def obstacle() -> str:
    """Why the comparison cannot run here with its defaults; empty if it can."""
    try:
        machine.check_available()
    except machine.Unavailable as error:
        return str(error)
    return "" if shutil.which("valkey-server") else "valkey-server is not on PATH (make peers)"


def main(arguments: Sequence[str]) -> int:
    """Takes the options of `grapevine chaos hiccups`, and returns its exit status."""
    parser = cli.build_parser(list(LIBRARIES.values()))
    parser.prog = "python -m tests.frameworks hiccups"
    options = parser.parse_args(arguments)

    # The run's namespaces reach no registry, so everything is installed first.
    clients = [
        replace(client, command=[word.format(place) for word in client.command])
        for folder, client in LIBRARIES.items()
        if client.name in options.clients and (place := prepare(folder))
    ]
    if not clients:
        parser.error("none of the libraries can be installed here")
    return cli.compare(options, clients)
