"""Fits several tables on one screen. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from rich.cells import cell_len, set_cell_size
from rich.text import Text

GAP: Final = "  "
NAME_WIDTH_MIN: Final = len("255.255.255.255")


class Ranking(NamedTuple):
    """A table whose rows have printable names, and then figures. Both begin with the most important."""

    names: Sequence[str]
    figures: Sequence[str]
    rows: Sequence[Sequence[str]]

    def lines(self, width: int, rows_max: int) -> Iterator[str]:
        """The headings and the rows. It cuts long names, and then leaves out the last figures."""
        rows = [(*self.names, *self.figures), *self.rows[:rows_max]]
        widths = [min(width, max(map(cell_len, column))) for column in zip(*rows, strict=True)]
        named = len(self.names)
        while sum(widths) + len(GAP) * (len(widths) - 1) > width and max(widths[:named]) > 1:
            widest = widths.index(max(widths[:named]))
            if widths[widest] > NAME_WIDTH_MIN or len(widths) == named + 1:
                widths[widest] -= 1
            else:
                widths.pop()
        for row in rows:
            cells = (
                _fitted(row[at], room) if at < named else row[at].rjust(room)
                for at, room in enumerate(widths)
            )
            yield GAP.join(cells)


def _fitted(name: str, width: int) -> str:
    return set_cell_size(name, width) if cell_len(name) <= width else set_cell_size(name, width - 1) + "~"


class Board(NamedTuple):
    """Some lines, and below them the tables that have rows."""

    notes: Sequence[str]
    rankings: Sequence[Ranking]

    def text(self, width: int, height: int | None = None) -> Text:
        """Nothing in it is taken for markup. With a `height`, the longest tables lose rows."""
        shown = [each for each in self.rankings if each.rows]
        counts = [len(each.rows) for each in shown]
        fixed = sum(1 + len(each) // width for each in self.notes) + 2 * len(shown)
        while height is not None and fixed + sum(counts) > height and max(counts, default=0) > 1:
            counts[counts.index(max(counts))] -= 1

        lines = [Text(each) for each in self.notes]
        for ranking, count in zip(shown, counts, strict=True):
            headings, *rows = ranking.lines(width, count)
            lines += [Text(), Text(headings, "bold"), *map(Text, rows)]
        return Text("\n").join(lines)
