from node.engine.sockets.pump import Pump

class LongWork:
    """Runs the pump on stacks of its own, so that long commands and scripts can halt. See long_work.pyx."""

    first_slice_us: int
    def __init__(self, pump: Pump, busy_row: object) -> None: ...
    @property
    def halted(self) -> bool:
        """Whether a command or a script stands still."""

    def run(self, budget_us: int, sleep_us: int) -> None:
        """As Pump.run. While something is halted: a turn for the others, and then its next slice."""

    def close(self) -> None:
        """Ends what is halted, and the stacks."""
