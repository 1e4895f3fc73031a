"""The kinds of client. Each runs three times: at the proxy, at Grapevine's nodes and at the peer's."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from chaos.hiccups.library import Library
from chaos.hiccups.load import Application
from chaos.hiccups.producers import Leaver, Producer, Retrier
from chaos.hiccups.sharer import Sharer
from chaos.hiccups.verdict import Habit
from chaos.scenarios.watch import Way

type Load = Application | Producer


@dataclass(frozen=True, slots=True)
class Client:
    """One kind of client. With a `command` it is a real library (library.py), judged by its habit."""

    name: str
    title: str
    habit: Habit
    command: Sequence[str] = ()

    def load(self, way: Way, prefixes: Sequence[bytes], timeout_ms: int, directory: Path) -> Load:
        """Its load for one trouble. The first arguments are Application's; `directory` takes a log."""
        if self.command:
            return Library(way, prefixes, self.command, directory / f"{self.name}.log")
        match self.habit:
            case Habit.ONCE:
                return Application(way, prefixes, timeout_ms)
            case Habit.RETRIES:
                return Retrier(way, prefixes)
            case Habit.SHARES:
                return Sharer(way, prefixes)
            case Habit.LEAVES | Habit.NOREPLY:
                return Leaver(way, prefixes, asks_for_no_reply=self.habit is Habit.NOREPLY)


CLIENTS: Final = (
    Client("once", "waits, and repeats no request", Habit.ONCE),
    Client("retries", "times out after 5 s, closes, and sends the request again", Habit.RETRIES),
    Client("shares", "shares a connection, has no timeout, and repeats after a close", Habit.SHARES),
    Client("leaves", "sends and closes", Habit.LEAVES),
    Client("noreply", "asks for no reply, sends and closes", Habit.NOREPLY),
)
