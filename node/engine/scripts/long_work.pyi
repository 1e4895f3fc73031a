from collections.abc import Iterator
from typing import final

from node.engine.sockets.pump import Pump

@final
class LongWork:
    """Runs the pump on a stack of its own, so that long commands and scripts can halt. See long_work.pyx."""

    def __init__(self, pump: Pump, halts: bool = True, beat: Iterator[int] | None = None) -> None: ...
    @property
    def halted(self) -> bool:
        """Whether a command or a script is halted."""

    def run(self, budget_us: int, sleep_us: int) -> None:
        """Like Pump.run, with the beats that are due meanwhile.

        If work is halted, it answers the commands without data, and then runs the work's next slice.
        """

    def are_waiting(self) -> bool:
        """Whether a turn would find events, and another task may run one.

        Such turns get half a millisecond, and more only when the pump is out of work. So busy clients
        cannot starve a task. After a halt they get nothing until then.
        """

    def serve_waiting(self) -> None:
        """Runs one turn, or up to the first halt in it. Call it only if `are_waiting`."""

    def close(self) -> None:
        """Abandons the halted work and frees the stack."""
