"""The URL of a server, as Redis's clients take it. No I/O."""

from typing import Final, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

URL_PORT: Final = 6379  # for a URL without a port


class Url(NamedTuple):
    """A parsed `redis://user:password@host:port/database`. The scheme `rediss` means TLS."""

    tls: bool
    user: str
    password: str
    host: str
    port: int
    database: int = 0


def parse_url(text: str) -> Url:
    """Raises ValueError, which never quotes it: in a malformed URL, any part may be the password."""
    try:
        parts = urlsplit(text)
        found = parts.port or URL_PORT
    except ValueError:
        parts, found = urlsplit(""), 0

    # A password with / ? or # ends the authority early, and a part of it would be taken for the host.
    cut_short = "@" in parts.path + parts.query + parts.fragment
    if parts.scheme not in ("redis", "rediss") or not parts.hostname or cut_short:
        raise ValueError(
            "write it as rediss://user:password@host:port, and percent-encode the password: %2F for /, %40"
            " for @, %3F for ?, %23 for #, %25 for %, %5B and %5D for brackets"
        )

    database = dict(parse_qsl(parts.query)).get("db", parts.path.strip("/"))
    return Url(
        parts.scheme == "rediss",
        unquote(parts.username or ""),
        unquote(parts.password or ""),
        parts.hostname,
        found,
        int(database) if database.isdecimal() else 0,
    )
