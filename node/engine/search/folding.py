"""Case folding for indexed values and queries."""


def folded(text: bytes) -> bytes:
    """Unicode's case folding, except that a sharp s stays one, as in Redis: Groß and Gross are two names."""
    parts = text.decode("utf-8", "surrogateescape").replace("\u1e9e", "ß").split("ß")
    return "ß".join(map(str.casefold, parts)).encode("utf-8", "surrogateescape")
