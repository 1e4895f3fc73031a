from node.engine.forecast.window import Report
from node.engine.requests.engine import Engine

class Forecast:
    """What `Keyspace.forecast` is while it is on."""

    def __init__(self, engine: Engine) -> None: ...
    @property
    def held_bytes(self) -> int:
        """Its memory, which is outside the heap of the keys."""
    def report(self) -> Report | None:
        """The figures of the recent window. None on a replica, and while the node loads."""
    def problems(self) -> list[str]:
        """Recounts the sums of the sample, and describes those that are wrong."""
    def reset_statistics(self) -> None:
        """Begins a new window, and keeps the simulations. Call it after the keyspace's counts were reset."""
    def work_some(self) -> bool:
        """Moves the window on, and looks for keys that are older than the sample. True: there is more."""

def set_forecast(engine: Engine, is_on: bool) -> None:
    """Turns the forecast on or off. Call it again after a change of the policy or of maxmemory."""
