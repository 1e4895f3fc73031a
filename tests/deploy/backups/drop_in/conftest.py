"""A drop-in that has stopped, a new one, and its nodes."""

import shutil
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from deploy.backups import dump_at_start
from tests.deploy.backups.drop_in.launcher import Launcher, stopped_on_monday


@pytest.fixture
def drop_in(tmp_path):
    return stopped_on_monday(tmp_path)


@pytest.fixture
def new(tmp_path):
    made = Launcher(tmp_path)
    shutil.rmtree(made.directory)
    made.directory.mkdir()
    return made


@pytest.fixture
def nodes(drop_in, monkeypatch):
    """They load any file as the day `loaded`. `saves` has the ports that were asked to save."""
    made = SimpleNamespace(saves=[], failing=0, load=AsyncMock())

    async def save_now(address):
        made.saves.append(address.port)
        drop_in.save("loaded", 20, address.port)
        return address.port != made.failing

    monkeypatch.setattr(dump_at_start, "save_now", save_now)
    monkeypatch.setattr(dump_at_start, "replace_all", made.load)
    return made
