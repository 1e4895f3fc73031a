"""The versions that Grapevine reports."""

from typing import Final

from node.engine.redis_version import REDIS_VERSION as REDIS_VERSION  # noqa: PLC0414
from node.engine.redis_version import VALKEY_VERSION as VALKEY_VERSION  # noqa: PLC0414

GRAPEVINE_VERSION: Final = "0.14.0"  # a test keeps it equal to pyproject.toml's
# The version that memcached clients get. Some use it to detect the meta commands.
MEMCACHED_VERSION: Final = "1.6.22"


def numbers_of(version: str) -> tuple[int, ...]:
    """The key that sorts versions. As text, 0.10 would come before 0.9."""
    return tuple(int(each) for each in version.split(".") if each.isdecimal())


def is_at_least(version: str, oldest: tuple[int, int]) -> bool:
    """Whether a member's version is `oldest` or newer. A malformed version counts as a newer one."""
    numbers = version.split(".")[: len(oldest)]
    if not all(number.isdecimal() for number in numbers):
        return True
    return tuple(map(int, numbers)) >= oldest
