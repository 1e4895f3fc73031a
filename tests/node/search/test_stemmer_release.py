"""All nodes stem with one release of PyStemmer, or say that they do not."""

import re
import sys
from importlib import metadata
from pathlib import Path

import pytest

from node.engine.requests.reply import CommandError
from node.search import languages


def test_the_package_asks_for_the_release_that_nodes_expect():
    major, minor = languages.STEMMER_RELEASE.split(".")
    asked = rf'"PyStemmer>={major}\.{minor}\.\d+,<{major}\.{int(minor) + 1}"'
    assert re.search(asked, (Path(__file__).parents[3] / "pyproject.toml").read_text())
    assert languages.stemmer("english")(b"running") == b"run"
    assert languages.loaded_release() == languages.STEMMER_RELEASE


def test_another_release_gets_a_warning(monkeypatch, caplog):
    monkeypatch.setattr(metadata, "version", lambda _name: "2.2.0.3")
    assert languages._installed_release.__wrapped__() == "2.2"
    assert "PyStemmer is 2.2" in caplog.text


def test_without_the_library_the_error_says_what_to_install(monkeypatch):
    monkeypatch.setitem(sys.modules, "Stemmer", None)
    with pytest.raises(CommandError, match="pip install 'PyStemmer==3"):
        languages.stemmer.__wrapped__("english")
