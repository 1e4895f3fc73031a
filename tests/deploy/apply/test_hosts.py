"""What a run decides at its workstation. tests/machines has the part that needs ssh."""

from pathlib import Path

import pytest

from client.errors import Failed
from deploy.apply.cluster_file import read_outline
from deploy.apply.fetch import _fetch_directory
from deploy.apply.generations import Generation
from deploy.apply.hosts import Hosts, _alone
from deploy.apply.state import State, generated_keys, last_applied, shared_files
from deploy.commands.plain_screen import PlainScreen
from deploy.spec.plan import PlanError
from tests.support.cluster_files import write_cluster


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


def applied_elsewhere():
    write_cluster(Path("theirs"), machines=["10.0.0.1", "10.0.0.2", "10.0.0.3"], app_hosts=["10.0.0.4"])
    file, files = Path("theirs.toml").read_bytes(), shared_files(Path("theirs"))
    Path("shop.toml").write_bytes(file)
    state = State(Generation("c", 1, "a"), "ann", file, files, generated_keys(Path("theirs"), files))
    return Hosts(read_outline(Path("shop.toml"))), state


def test_files_are_taken_only_from_a_machine():
    hosts, state = applied_elsewhere()
    hosts.states = {"10.0.0.4": state}
    assert hosts.latest() == State(state.generation, state.author)

    hosts.states["10.0.0.1"] = state
    assert hosts.latest() == state


def test_a_fetch_leaves_an_unrelated_directory_of_that_name_alone():
    hosts, state = applied_elsewhere()
    shop = Path("shop")
    shop.mkdir()
    (shop / "main.py").touch()
    with pytest.raises(PlanError, match="has other files"):
        _fetch_directory(hosts, state, shop, PlainScreen())
    assert [each.name for each in shop.iterdir()] == ["main.py"]

    (shop / "main.py").unlink()
    _fetch_directory(hosts, state, shop, PlainScreen())
    assert (shared_files(shop), last_applied(shop).generation) == (state.files, state.generation)
