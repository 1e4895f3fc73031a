"""Stop words and stemmers."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import cache
from typing import Final
lazy from importlib import metadata  # only text needs it

from node.engine.requests.reply import CommandError

# Redis's default, in every language.
STOP_WORDS: Final = frozenset(
    b"a an and are as at be but by for if in into is it no not of on or such that the their then there these"
    b" they this to was will with".split()
)
# Redis's languages that Snowball has. Chinese needs a dictionary to find its words.
LANGUAGES: Final = frozenset(
    {"arabic", "armenian", "basque", "catalan", "danish", "dutch", "english", "finnish", "french", "german"}
    | {"greek", "hindi", "hungarian", "indonesian", "irish", "italian", "lithuanian", "nepali", "norwegian"}
    | {"portuguese", "romanian", "russian", "serbian", "spanish", "swedish", "tamil", "turkish", "yiddish"}
)
STEM_MARK: Final = b"\xff"  # an index stores it before a stem; no word contains it
STEMMED_BYTES_MAX: Final = 128
# Releases differ in their stems, and all nodes must agree on them. pyproject.toml asks for this one.
STEMMER_RELEASE: Final = "3.2"

log = logging.getLogger("grapevine.search")


def loaded_release() -> str:
    """The release of PyStemmer; '' until it is used."""
    return _installed_release() if stemmer.cache_info().currsize else ""


@cache
def _installed_release() -> str:
    """PyStemmer's first two numbers. Its own `version` is wrong in several releases."""
    try:
        release = ".".join(metadata.version("PyStemmer").split(".")[:2])
    except metadata.PackageNotFoundError:
        release = "unknown"
    if release != STEMMER_RELEASE:
        log.warning(
            "PyStemmer is %s, not %s: nodes with different releases find different documents. Install"
            " PyStemmer %s on every node", release, STEMMER_RELEASE, STEMMER_RELEASE,
        )  # fmt: skip
    return release


@cache
def stemmer(language: str) -> Callable[[bytes], bytes]:
    """A function from a folded word to its stem. It leaves invalid UTF-8 and very long words as they are.

    Raises:
        CommandError: the Snowball library is missing, or lacks the language.
    """
    try:
        import Stemmer  # noqa: PLC0415 - only text needs it

        stem_word = Stemmer.Stemmer(language, 0).stemWord
    except (ImportError, KeyError) as error:
        raise CommandError(
            f"ERR cannot stem {language} words ({error}): run pip install 'PyStemmer=={STEMMER_RELEASE}.*' in"
            " the environment of every node and router, or declare the TEXT fields NOSTEM"
        ) from None
    _installed_release()

    def stem(word: bytes) -> bytes:
        try:
            return word if len(word) > STEMMED_BYTES_MAX else stem_word(word.decode()).encode() or word
        except UnicodeDecodeError:
            return word

    return stem
