from typing import final

from node.engine.sockets.pump import Pump

@final
class LongWork:
    """Runs the pump on a stack of its own, so that long commands and scripts can halt. See long_work.pyx."""

    def __init__(self, pump: Pump, halts: bool = True) -> None: ...
    @property
    def halted(self) -> bool:
        """Whether a command or a script is halted."""

    def run(self, budget_us: int, sleep_us: int) -> None:
        """Like Pump.run. If work is halted, answers the commands without data, then the work's next slice."""

    def close(self) -> None:
        """Abandons the halted work and frees the stack."""
