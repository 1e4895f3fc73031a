"""Terminal output of the commands. In deploy/, only this module and board.py import rich."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, Final

from rich.box import SIMPLE_HEAD
from rich.console import Console
from rich.markup import escape
from rich.measure import Measurement
from rich.table import Table
lazy from rich import progress  # only for a terminal: a launcher's memory counts against its container
lazy from rich.live import Live

from client.inspection.cluster_view import Row
from client.inspection.databases import Database
from client.inspection.failover_history import ElectionReport
from client.inspection.machine_loss import MachineLoss
from client.inspection.namespace_usage import Usage
from client.inspection.node_view import ShapeView
from client.topology import Address, EndpointPorts
from deploy.commands.board import Board
from deploy.commands.plain_screen import PlainScreen, member_cells, unusual_states

if TYPE_CHECKING:
    from rich.progress import Progress
    from rich.status import Status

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


class Screen(PlainScreen):
    """Prints progress, tables and text. Progress updates one line, or prints a few without a terminal."""

    def __init__(self) -> None:
        super().__init__()
        self._console = _Console(highlight=False, soft_wrap=True, emoji=False)  # a key may contain :smile:
        self._errors = _Console(stderr=True, highlight=False, soft_wrap=True, emoji=False)
        self._status: Status | None = None
        self._bar: Progress | None = None

    def progress(self, text: str, part: float | None = None) -> None:
        if part is not None and self._console.is_terminal:
            self._show_part(text, part)
        elif self._console.is_terminal:
            self._end_bar()
            text = self.with_target(text)
            if self._status is None:
                self._status = self._console.status(escape(text))
                self._status.start()
            else:
                self._status.update(escape(text))
        else:
            super().progress(text, part)

    def _show_part(self, text: str, part: float) -> None:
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
        self._console.say(self.with_target(text), markup=False)

    def failed(self, text: str) -> None:
        self.quiet()
        self._errors.say(f"[red]grapevine:[/red] {escape(self._failure(text))}")

    def warn(self, text: str) -> None:
        """Prints a warning on standard error, so that it cannot get into a script's input."""
        self._errors.say(f"[yellow]warning:[/yellow] {escape(self.with_target(text))}")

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
            old = names.get(each.text("old-primary"), each.text("old-primary")[:8])
            table.add_row(
                time.strftime("%H:%M:%S", time.localtime(each.unix_ms / 1000)),
                escape(str(each.node)),
                "(itself)" if old == str(each.node) else escape(old),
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
        headings, lines = member_cells(rows, plain=plain)
        for name in headings[:-1]:
            least = RANGE_WIDTH if name == "slots" and any(row.slots for row in rows) else None
            table.add_column(name, no_wrap=name != "slots", overflow="fold", min_width=least)
        table.add_column("pid", justify="right", no_wrap=True)
        states = unusual_states(rows)
        # A terminal is too narrow for another column, so there the states are printed below the table.
        in_column = bool(states) and not self._console.is_terminal
        if in_column:
            table.add_column("state", overflow="fold", min_width=STATE_WIDTH)
        for row, cells in zip(rows, lines, strict=True):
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
