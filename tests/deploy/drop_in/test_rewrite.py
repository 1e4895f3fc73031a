"""What `grapevine config` and a rolling restart write and record of a drop-in's file."""

import os
from dataclasses import replace

import pytest

from deploy.drop_in.preset import preset_beside
from deploy.drop_in.rewrite import OWN_FILE, write_settings
from deploy.local.followed_file import read_followed_file, with_rewrites_since, write_followed_file
from deploy.spec.facts import FollowedFile
from deploy.spec.plan import ClusterPlan
from deploy.spec.spec import Spec
from tests.support.specs import settings


def drop_in(directory, path, lines, own):
    path.write_text("".join(f"{each.replace('=', ' ')}\n" for each in lines))
    plan = ClusterPlan(1, 1, 7000, 6379, directory, settings=preset_beside(lines).then(*lines))
    write_followed_file(plan, FollowedFile(str(path), lines, own))
    return plan


def write(plan, *named, resets=()):
    spec = Spec(plan=replace(plan, settings=plan.settings.then(*named)), named=settings(*named))
    return write_settings(plan, spec, resets)


def test_a_rewrite_during_a_restart_stays_beside_its_edits(tmp_path):
    plan = drop_in(tmp_path, tmp_path / "redis.conf", settings("timeout=9", "hz=20"), {"dir": "/"})
    found = read_followed_file(plan)
    wanted = replace(found, lines=settings("timeout=9", "hz=30"))

    write(plan, "timeout=50")
    record = with_rewrites_since(wanted, found, read_followed_file(plan))
    assert record.lines.values == {"timeout": "50", "hz": "30"}
    assert record.rewritten == {"timeout": "50"}


@pytest.mark.parametrize(
    ("name", "own", "in_place", "text"),
    [("redis.conf", {"dir": "/"}, [], "timeout 9\n"), (OWN_FILE, {}, ["timeout=0"], "")],
)
def test_a_reset_removes_only_a_line_that_stands_for_a_setting(tmp_path, name, own, in_place, text):
    plan = drop_in(tmp_path, tmp_path / name, settings("timeout=9"), own)
    assert write(plan, resets=["timeout"]) == in_place
    assert (tmp_path / name).read_text() == text


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_a_record_that_root_makes_belongs_to_the_clusters_user(tmp_path):
    (tmp_path / "cluster.json").touch()
    os.chown(tmp_path / "cluster.json", 1234, 1234)

    write_followed_file(ClusterPlan(1, 1, 7000, 6379, tmp_path), FollowedFile("/file"))
    assert [each.stat().st_uid for each in tmp_path.glob("config-lines.*")] == [1234, 1234]


@pytest.mark.parametrize("values", [["50"], ["50", "9"]])
def test_a_reset_does_not_return_to_an_earlier_setting(tmp_path, values):
    plan = drop_in(tmp_path, path := tmp_path / OWN_FILE, settings("timeout=9"), {})
    for value in values:
        write(plan, f"timeout={value}")

    assert write(plan, resets=["timeout"]) == ["timeout=0"]
    assert "timeout" not in path.read_text()
    assert read_followed_file(plan).rewritten == {"timeout": "0"}  # for a first start with --config


def test_a_reset_returns_to_the_value_of_an_option(tmp_path):
    plan = drop_in(tmp_path, path := tmp_path / OWN_FILE, settings(), {})
    plan = replace(plan, settings=plan.settings.then("timeout=9"))

    for _ in range(2):
        write(plan, "timeout=50")
        assert write(plan, resets=["timeout"]) == []
        assert path.read_text().endswith("timeout 9\n")
