"""What a run decides at its workstation. tests/machines has the part that needs ssh."""

from pathlib import Path

import pytest

from client.errors import Failed
from deploy.apply.hosts import _alone


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_a_run_keeps_out_only_those_for_the_same_cluster():
    staging, production = Path("staging"), Path("production")
    staging.mkdir()
    production.mkdir()

    with _alone(staging):
        with _alone(production), _alone(Path("new")):
            pass
        with pytest.raises(Failed, match="at work in staging"), _alone(staging):
            pass
