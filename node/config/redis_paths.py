"""Finds the files that a drop-in's redis.conf names. Each of its processes has another `dir`."""

from collections.abc import Iterable
from os.path import exists
from pathlib import Path
from typing import Final

from node.config.tls_parameters import MEMBER_FILE

_PATHS: Final = (
    "aclfile",
    "tls-cert-file",
    "tls-key-file",
    "tls-ca-cert-file",
    "tls-ca-cert-dir",
    "tls-client-cert-file",
    "tls-client-key-file",
    MEMBER_FILE,
)


def absolute_path(name: str, value: str, redis_dir: str) -> str:
    """A parameter's value. Redis looks for files in its `dir`; one in the current directory counts too."""
    if name.lower() not in _PATHS or not value or Path(value).is_absolute():
        return value
    places = (Path(redis_dir, value), Path(value))
    return str(next(filter(exists, places), places[0]).absolute())


def with_absolute_paths(settings: Iterable[str], redis_dir: str) -> tuple[str, ...]:
    """`absolute_path` for each `name=value`."""
    parts = (each.partition("=") for each in settings)
    return tuple(name + equals + absolute_path(name, value, redis_dir) for name, equals, value in parts)
