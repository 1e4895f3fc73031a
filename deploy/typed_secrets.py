"""Hides the secrets on a command's own command line, which every user of the machine can read.

This happens before anything parses the words, so that it covers every command and takes effect early. When in
doubt, a word counts as secret.
"""

import os
import re
from collections.abc import Iterator, Sequence
from typing import Final

from deploy.processes import overwrite_own_arguments
from node.config.redis_conf import BY_ANY_NAME

# The group `secret` of each pattern is hidden.
_SETTING: Final = re.compile(rb"(?s)(--)?\s*(?P<name>[\w-]+)(\s*=|\s)(?P<secret>.*)")
_LOGIN: Final = re.compile(rb"(?s)(-a=?|--pass[a-z]*=)(?P<secret>.*)")
_URL_LOGIN: Final = re.compile(rb"(?s)://(?P<secret>.*)@")
_URL_QUERY: Final = re.compile(rb"(?s)://.*?\?(?P<secret>.*)")
_USER_PASSWORD: Final = re.compile(rb"(?s)[<>#!](?P<secret>.*)")
_WHOLE: Final = re.compile(rb"(?s)(?P<secret>.*)")


def is_secret(name: str) -> bool:
    """Whether the value of a parameter or directive must stay off command lines."""
    name = name.strip().lower()
    if name in ("user", "rename-commands"):  # the new name of a command works like a password
        return True
    return name in BY_ANY_NAME and BY_ANY_NAME[name].secret


def hide_typed_secrets() -> None:
    """Replaces the secrets on this process's command line with asterisks. Forks inherit that."""
    overwrite_own_arguments(without_secrets)


def without_secrets(words: Sequence[bytes]) -> list[bytes]:
    """The words with an asterisk for each byte of a secret."""
    shown = [bytearray(word) for word in words]
    for at, found in _secrets(words):
        if found is not None:
            shown[at][slice(*found.span("secret"))] = b"*" * len(found["secret"])
    return [bytes(word) for word in shown]


def _secrets(words: Sequence[bytes]) -> Iterator[tuple[int, re.Match[bytes] | None]]:
    """Pairs of a word's position and what a pattern has found in it."""
    is_config = b"config" in words
    for at, word in enumerate(words):
        yield at, _LOGIN.match(word)
        yield at, _URL_LOGIN.search(word)
        yield at, _URL_QUERY.search(word)
        for start in (0, word.find(b"=") + 1):  # also as in --set=requirepass=...
            setting = _SETTING.match(word, start)
            if setting is not None and is_secret(os.fsdecode(setting["name"])):
                yield at, setting

        name = os.fsdecode(word).lower()
        if re.match(r"--user\b", name):  # a server's takes a name and rules, and a tool's only a name
            yield from ((each, _USER_PASSWORD.search(words[each])) for each in _values(words, at))
        elif name.startswith("--") and is_secret(re.split("[ =]", name[2:])[0]):
            yield from ((each, _WHOLE.match(words[each])) for each in _values(words, at))
        elif re.fullmatch(r"-a|--pass[a-z]*", name) or (is_config and is_secret(name)):
            following = at + 2 if words[at + 1 : at + 2] == [b"--"] else at + 1
            if following < len(words):
                yield following, _WHOLE.match(words[following])


def _values(words: Sequence[bytes], option_at: int) -> Iterator[int]:
    """The positions of an option's values in redis-server's form. A password may begin with two dashes."""
    has_value = re.search(b"[ =]", words[option_at]) is not None
    for at in range(option_at + 1, len(words)):
        if has_value and words[at].startswith(b"--"):
            return
        has_value = True
        yield at
