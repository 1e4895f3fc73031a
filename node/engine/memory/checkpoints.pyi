from collections.abc import Callable, Generator, Iterable, Iterator

class Stopped(Exception):
    """Ends a command that has changed nothing. Its argument is the client's error, as bytes."""

class EngineClosed(RuntimeError):
    """Code has entered the engine during a halt."""

class Job[T]:
    """Runs the function for a trio task, as a request. It may halt, and end later."""

    done: bool
    def __init__(self, function: Callable[[], T]) -> None: ...
    def result(self) -> T:
        """Returns or raises what the function did."""

def is_halted() -> bool:
    """Whether a request is halted, so that the engine is closed."""

def is_write_halted() -> bool:
    """Whether the halted request may have changed data."""

def stop_halted(error: bytes, after_ms: int) -> None:
    """Ends the halted request with this error if it has run for `after_ms`, and if no write is half done."""

def when_open(callback: Callable[[], object]) -> None:
    """Calls the callback now, or once at the end of the halt."""

def call_postponed() -> None: ...
def set_debug_halts(work: int) -> None:
    """Makes requests halt after so much work. 1: at every checkpoint. 0: only long ones halt."""

def with_checkpoints[T](items: Iterable[T], work: int = ...) -> Iterator[T]:
    """Yields the items, with a checkpoint before each. `work`: about the ns that one item takes."""

def in_steps[T](function: Callable[[], T]) -> Generator[None, None, T]:
    """Runs the function, and yields at its checkpoints. It must read only copies and pinned values."""
