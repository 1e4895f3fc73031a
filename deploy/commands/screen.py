"""Terminal output of the commands. In deploy/, only this module and board.py import rich."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from rich.box import SIMPLE_HEAD
from rich.console import Console
from rich.markup import escape
from rich.measure import Measurement
from rich.table import Table

from client.inspection.cluster_view import Row
from client.inspection.databases import Database
from client.inspection.failover_history import ElectionReport
from client.inspection.finding import Finding
from client.inspection.machine_loss import MachineLoss
from client.inspection.namespace_usage import Usage
from client.inspection.node_view import ShapeView
from client.ports import BUS_OFFSET
from client.topology import Address, EndpointPorts
from deploy.commands.board import Board
from deploy.local.access.client_options import ClientOptions
from deploy.local.plan import at_host

if TYPE_CHECKING:
    from rich.progress import Progress
    from rich.status import Status

# Without a terminal, progress is printed at most this often. An unchanged line is repeated less often.
PLAIN_PROGRESS_S: Final = 1.0
PLAIN_REPEAT_S: Final = 15.0
RANGE_WIDTH: Final = len("10922-16383")
STATE_WIDTH: Final = 10
WIDTH_MAX: Final = 400  # of a table; longer slots and states wrap


class _Console(Console):
    """A console that goes silent when its output fails, so that the command's work continues."""

    def on_broken_pipe(self) -> None:
        self.quiet = True

    def say(self, *objects: object, **how: Any) -> None:
        try:
            self.print(*objects, **how)
        except OSError:  # the terminal is closed, or the output's disk is full
            self.quiet = True


class Screen:
    """Prints progress, tables and text. Progress updates one line, or prints a few without a terminal."""

    def __init__(self) -> None:
        self.asks = False
        self.farewell = ""  # the line after the table of a cluster that has become ready
        self.directory: Path | None = None  # that cluster's
        self._console = _Console(highlight=False, soft_wrap=True, emoji=False)  # a key may contain :smile:
        self._errors = _Console(stderr=True, highlight=False, soft_wrap=True, emoji=False)
        self._status: Status | None = None
        self._bar: Progress | None = None
        self._plain_at = -PLAIN_PROGRESS_S
        self._plain_text = ""

    def progress(self, text: str, part: float | None = None) -> None:
        if part is not None and self._console.is_terminal:
            self._show_part(text, part)
        elif self._console.is_terminal:
            self._end_bar()
            if self._status is None:
                self._status = self._console.status(escape(text))
                self._status.start()
            else:
                self._status.update(escape(text))
        else:
            text += "" if part is None else f" ({part:.0%})"
            now = time.monotonic()
            if now - self._plain_at >= (PLAIN_REPEAT_S if text == self._plain_text else PLAIN_PROGRESS_S):
                self._plain_at, self._plain_text = now, text
                self._console.say(escape(text))

    def _show_part(self, text: str, part: float) -> None:
        # Only a terminal needs these modules, and a launcher's memory counts against its container.
        from rich import progress  # noqa: PLC0415

        if self._bar is None:
            self.quiet()
            columns = (
                progress.TextColumn("{task.description}"),
                progress.BarColumn(),
                progress.TaskProgressColumn(),
            )
            self._bar = progress.Progress(
                *columns, progress.TimeRemainingColumn(), console=self._console, transient=True
            )
            self._bar.add_task(escape(text), total=1.0)
            self._bar.start()
        self._bar.update(self._bar.task_ids[0], description=escape(text), completed=part)

    def _end_bar(self) -> None:
        if self._bar is not None:
            self._bar.stop()
            self._bar = None

    def note(self, text: str) -> None:
        self._console.say(escape(text))

    def ready(self, rows: Sequence[Row], hints: Sequence[str], *, plain: bool = False) -> None:
        self.quiet()
        self.table(rows, plain=plain)
        entry = next((row for row in rows if row.role == "router"), rows[0])
        host, _, port = entry.address.rpartition(":")
        needs = ClientOptions()
        if self.directory is not None:
            needs = ClientOptions.of(self.directory)
            for line in needs.exports(self.directory):
                if not any(hint.split()[0] == line.split()[0] for hint in hints):  # the launcher knows better
                    self._console.say(line, markup=False)
        for line in hints:
            self._console.say(line, markup=False)
        if entry.role == "node":  # a memcached node: the console needs its Redis port
            port = str(int(port) + BUS_OFFSET)
        where = at_host(host).replace("-h", "--host")
        access = f"--dir {self.directory}" if needs.is_owners else f"{where}--port {port}{needs.shell}"
        self._console.say(f"browser  grapevine console {access}", markup=False)
        self._console.say(self.farewell, markup=False)

    def failed(self, text: str) -> None:
        self.quiet()
        self._errors.say(f"[red]grapevine:[/red] {escape(text)}")

    def warn(self, text: str) -> None:
        """Prints a warning on standard error, so that it cannot get into a script's input."""
        self._errors.say(f"[yellow]warning:[/yellow] {escape(text)}")

    def accepts(self, findings: Sequence[Finding]) -> bool:
        """Warns of what a change will do, and then calls `goes_on`."""
        for each in findings:
            self.warn(str(each))
        return not findings or self.goes_on()

    def goes_on(self) -> bool:
        """After a warning: asks a person at a terminal, if `asks` is set. A script always goes on."""
        self.quiet()
        is_seen = sys.stdin is not None and sys.stdin.isatty() and sys.stdout.isatty()
        return not (self.asks and is_seen) or self.confirm("go on")

    def confirm(self, verb: str) -> bool:
        """Asks whether to do something, such as `delete`. Reports a failure unless the user types yes."""
        try:
            answer = input(f"{verb.capitalize()}? Type yes: ")
        except EOFError:
            answer = ""
        if answer.strip().lower() == "yes":
            return True
        self.failed("nothing was changed" + ("" if sys.stdin.isatty() else f". To {verb}, add --yes"))
        return False

    def quiet(self) -> None:
        """Ends the progress line."""
        self._end_bar()
        if self._status is not None:
            self._status.stop()
            self._status = None

    def failovers(self, reports: Sequence[ElectionReport], names: Mapping[str, str]) -> None:
        """Prints one row per election. `names`: addresses by member id."""
        if not reports:
            self._console.say("no failovers yet")
            return
        table = Table(box=SIMPLE_HEAD, pad_edge=False)
        for heading in ("when", "node", "replaced", "epoch", "took", "outcome"):
            table.add_column(heading, no_wrap=heading != "outcome", overflow="fold")
        for each in reports:
            table.add_row(
                time.strftime("%H:%M:%S", time.localtime(each.unix_ms / 1000)),
                escape(str(each.node)),
                escape(names.get(each.text("old-primary"), each.text("old-primary")[:8])),
                each.text("new-epoch") if each.ms("new-epoch") else "",
                each.ms("took-ms"),
                escape(each.text("outcome")),
            )
        self._whole(table)
        for each in reports:
            if each.ms("new-epoch"):
                steps = f"waited {each.ms('waited-ms') or '0 ms'}, voted {each.ms('voted-ms')}"
                story = f"{each.text('reason')}; {steps}; lost: {each.text('lost')}"
                self._console.say(f"epoch {each.text('new-epoch')}: {story}", markup=False)

    def rows(self, headings: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        """Prints a table of texts."""
        table = Table(box=SIMPLE_HEAD, pad_edge=False)
        for heading in headings:
            table.add_column(heading, overflow="fold")
        for row in rows:
            table.add_row(*map(escape, row))
        self._whole(table)

    @contextmanager
    def boards(self, *, live: bool) -> Iterator[Callable[[Board], None]]:
        """Yields the function that shows a board. With `live`, each replaces the last one in a terminal."""
        console = self._console
        if live and console.is_interactive:
            from rich.live import Live  # noqa: PLC0415

            with Live("measuring...", console=console, auto_refresh=False, vertical_overflow="crop") as place:
                yield lambda board: place.update(board.text(console.width, console.height - 1), refresh=True)
        else:  # unlike `say`, print ends the command when the reader of its pipe has gone
            width = console.width if console.is_terminal else WIDTH_MAX
            yield lambda board: print(board.text(width).plain, end="\n\n" if live else "\n", flush=True)

    def failovers_json(self, reports: Sequence[ElectionReport]) -> None:
        """Prints the elections as JSON, with all reported fields."""
        print(json.dumps([{"node": str(each.node), **each.account} for each in reports], indent=1))

    def table(self, rows: Sequence[Row], *, plain: bool = False) -> None:
        """Prints the members. `plain`: cluster mode is disabled, so shards and slots are omitted."""
        table = Table(box=SIMPLE_HEAD, pad_edge=False, padding=(0, 1, 0, 0))
        named = any(row.node != row.address for row in rows)  # on several machines, the address is the name
        place_names = () if plain else ("shard", "slots")
        for name in ("node", "role", *place_names, *(("address",) if named else ())):
            least = RANGE_WIDTH if name == "slots" and any(row.slots for row in rows) else None
            table.add_column(name, no_wrap=name != "slots", overflow="fold", min_width=least)
        table.add_column("pid", justify="right", no_wrap=True)
        states = {row: row.state.removeprefix(f"{row.address}: ") for row in rows if row.state != "ok"}
        # A terminal is too narrow for another column, so there the states are printed below the table.
        in_column = bool(states) and not self._console.is_terminal
        if in_column:
            table.add_column("state", overflow="fold", min_width=STATE_WIDTH)
        for row in rows:
            place = [] if plain else [str(row.shard or ""), row.slots]
            cells = [row.node, row.role, *place, *([row.address] if named else []), str(row.pid or "")]
            if in_column:
                cells.append(states.get(row, "ok"))
            table.add_row(*map(escape, cells), style="red" if row in states else None)
        self._whole(table)
        for row, state in () if in_column else states.items():
            self._console.say(f"[red]{escape(row.node)}[/red]: {escape(state)}")

    def _whole(self, table: Table) -> None:
        """Prints a table without truncation. It wraps in a narrow terminal, and has any width in a pipe."""
        needed = Measurement.get(self._console, self._console.options.update(max_width=WIDTH_MAX), table)
        width = max(needed.minimum, self._console.width) if self._console.is_terminal else needed.maximum
        _Console(highlight=False, soft_wrap=True, emoji=False, width=width).say(table)

    def json(
        self,
        rows: Sequence[Row],
        troubles: Sequence[str],
        *,
        launcher_died: bool,
        plain: bool,
        endpoints: Mapping[Address, EndpointPorts],
        shape: ShapeView | None,
        follow: Sequence[Mapping[str, object]],
        namespaces: Mapping[str, Usage],
        crashes: Sequence[str] = (),
        warnings: Sequence[str] = (),
        databases: Sequence[Database] = (),
        routers: Sequence[Mapping[str, str]] = (),
        shards: Sequence[Mapping[str, int]] = (),
        machine_loss: MachineLoss | None = None,
    ) -> None:
        document = {
            "healthy": not troubles,
            "troubles": troubles,
            "crashes": crashes,
            "warnings": warnings,
            "launcher_died": launcher_died,
            "cluster_mode": "disabled" if plain else "enabled",
            "endpoints": [{"host": where.host, **asdict(each)} for where, each in endpoints.items()],
            "shape": None if shape is None else asdict(shape),
            "follow": follow,
            "namespaces": {name: each._asdict() for name, each in namespaces.items()},
            "databases": [asdict(each) for each in databases],
            "routers": routers,
            "shards": shards,
            "machine_loss": None if machine_loss is None else machine_loss._asdict(),
            "members": [asdict(row) for row in rows],
        }
        print(json.dumps(document, indent=1))
