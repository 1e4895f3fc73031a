"""The lines of a redis.conf that say how applications connect. A router takes them over (LOCAL_CONFIG)."""

from pathlib import Path
from typing import Final

from node.config.config import Config, ConfigError
from node.config.redis_paths import with_absolute_paths

_ALWAYS: Final = ("port", "tls-port", "unixsocket", "unixsocketperm", "unixsocketgroup")
_OF_TLS: Final = (
    "bind", "tls-cert-file", "tls-key-file", "tls-key-file-pass", "tls-ca-cert-file", "tls-ca-cert-dir",
    "tls-auth-clients", "tls-protocols", "tls-ciphers", "tls-ciphersuites", "tls-prefer-server-ciphers",
    "tls-session-caching", "tls-session-cache-size", "tls-session-cache-timeout",
)  # fmt: skip


def read_local_config(file: Path) -> Config:
    """Only those lines of the file, with absolute paths.

    Raises:
        ConfigError: the file cannot be read, or a router cannot serve what it describes.
    """
    whole = Config.load(file)
    if (path := whole.text("unixsocket")) and not Path(path).is_absolute():
        raise ConfigError(f"{file}: unixsocket {path}: write it as an absolute path")

    names = list(_ALWAYS)
    if whole.integer("tls-port"):
        names += _OF_TLS
        if not (whole.text("tls-cert-file") and whole.text("tls-key-file")):
            raise ConfigError(f"{file}: tls-port needs tls-cert-file and tls-key-file")
        if whole.text("tls-auth-clients-user") != "off":
            raise ConfigError(f"{file}: a proxy cannot follow tls-auth-clients-user; use passwords")

    settings = [f"{name}={whole.show(name)}" for name in names if name in whole.given]
    if whole.integer("port") == whole.integer("tls-port"):  # as in a drop-in, TLS wins
        settings.append("port=0")
    return Config.load(None, with_absolute_paths(settings, whole.text("dir")))
