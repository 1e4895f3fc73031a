"""The tests' server processes."""

from chaos import launching
from tests.support import preloaded

DBSIZE = b"*1\r\n$6\r\nDBSIZE\r\n"


class ServerProcess(launching.ServerProcess, preloaded.Popen):
    """Forks our own programs from a process that has imported them."""


def has_loaded(port: int) -> bool:
    """Whether the server at this port serves its data."""
    return launching.answers(port, DBSIZE, b":")
