"""The one writer of configuration lines. `split_words` of config_file.py reads each word back as it was.

A value may hold any bytes: those that are not UTF-8 are surrogates (`surrogateescape`). A line is always
printable text, so it fits a file of any encoding, and a Kubernetes ConfigMap.
"""

from __future__ import annotations

from typing import Final

from node.config.config_file import ESCAPES, LONE_BYTES, split_rules

_ESCAPE_OF: Final = {char: letter for letter, char in ESCAPES.items()} | {'"': '"', "\\": "\\"}


def parameter_line(name: str, text: str, *, one_word: bool = True) -> str:
    """The line that gives a parameter the value `text`.

    Args:
        one_word: False leaves a list such as `60 1` without quotes, as Redis wants it.
    """
    words = [text] if one_word else text.split(" ")
    is_plain = all(_is_plain(each) and not each.startswith("#") for each in words)
    return f"{name} {text if is_plain else quote(text)}"


def user_line(user: str) -> str:
    """The line that defines a user. `user`: its name and its rules, separated by spaces."""
    return " ".join(["user", *map(as_word, split_rules(user))])


def as_word(text: str) -> str:
    """Text as one word after the first of a line; in quotes only if it needs them."""
    return text if _is_plain(text) else quote(text)


def quote(text: str) -> str:
    """Text as one word in double quotes."""
    return f'"{"".join(map(_escaped, text))}"'


def _is_plain(text: str) -> bool:
    return bool(text) and text.isprintable() and not any(char in " \"'\\" for char in text)


def _escaped(char: str) -> str:
    if char in _ESCAPE_OF:
        return f"\\{_ESCAPE_OF[char]}"
    if char.isprintable():
        return char
    if ord(char) in LONE_BYTES:
        return f"\\X{LONE_BYTES[ord(char)]:02x}"
    return "".join(f"\\x{byte:02x}" for byte in char.encode("utf-8", "surrogateescape"))
