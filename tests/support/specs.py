"""Resolves the options of a local cluster without a directory."""

from pathlib import Path

from client.ports import FIRST
from deploy.launch.resolve import resolve
from deploy.spec.facts import Facts, Occasion
from deploy.spec.options import UpOptions
from deploy.spec.settings import SharedSettings

NOWHERE = Path("/somewhere")
PASSWORDS = ("c" * 64, "m" * 64)


class Machine:
    """All ports are free but those in `taken`. `blocks`: where the next reserved ports begin."""

    def __init__(self, taken=(), blocks=()):
        self.taken = set(taken)
        self.blocks = iter([*blocks, *range(FIRST + 50, FIRST + 2000, 25)])

    def can_bind(self, port, _host):
        return port not in self.taken

    suits_member = can_bind

    def claim(self, _port):
        return True

    def reserve(self, count):
        start = next(self.blocks)
        return range(start, start + count)


def settings(*lines):
    return SharedSettings(lines)


def facts_of(known=None, *, directory=NOWHERE, machine=None, settings=(), **options):
    return Facts(
        options=UpOptions(directory, settings=SharedSettings(settings), **options),
        occasion=Occasion.CREATE if known is None else Occasion.START,
        known=known,
        ports=machine or Machine(),
        new_passwords=PASSWORDS,
    )


def planned(known=None, **options):
    """The plan of a start without files."""
    return resolve(facts_of(known, **options)).plan
