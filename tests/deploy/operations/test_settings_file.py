"""Whether `grapevine config` has a redis.conf to write to."""

import pytest

from deploy.operations import settings
from tests.support.member_answers import A, view


@pytest.mark.parametrize(("info", "has_file"), [("grapevine_local_drop_in:1\r\n", True), ("", False)])
async def test_without_a_router_only_a_launchers_node_may_have_one(monkeypatch, tmp_path, info, has_file):
    async def values_at(_view, *_names):
        return {"dir": str(tmp_path / "on-another-machine/node-7000"), "router-hide-cluster": "yes"}

    monkeypatch.setattr(settings, "values_at", values_at)
    assert bool(await settings.directory_with_conf({A: view(A, info=info)})) == has_file
