"""A start's steps on a real directory, without processes."""

import errno
from contextlib import ExitStack
from dataclasses import replace
from unittest.mock import Mock

from deploy.launch import preparation
from deploy.launch.preparation import Preparation
from deploy.launch.read import read_given_file, read_start
from deploy.launch.resolve import resolve
from deploy.local.record import write_record
from deploy.spec.options import UpOptions
from tests.support.specs import settings


def start(directory, text):
    file = None
    if text is not None:
        (directory / "cache.conf").write_text(text)
        file = read_given_file(directory / "cache.conf", settings())

    reading = read_start(UpOptions(directory, port=0, router_port=0, file=file), Mock(), ExitStack())
    spec = resolve(reading.facts)
    record = Preparation(spec, reading, Mock()).write()
    write_record(directory, replace(record, formed=True, launcher=None))
    return spec


def test_a_relative_aclfile_is_no_edit_until_its_line_goes(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "users.acl").write_text("user default on nopass ~* +@all\n")
    start(tmp_path, "aclfile users.acl\n")

    again = start(tmp_path, "aclfile users.acl\n")
    assert (again.plan.config.text("aclfile"), again.notes) == (str(tmp_path / "users.acl"), ())
    assert start(tmp_path, "requirepass secret\n").plan.config.text("aclfile") == ""


def test_a_full_disk_does_not_stop_the_start_that_would_first_record_the_file(tmp_path, monkeypatch):
    start(tmp_path, None)
    monkeypatch.setattr(preparation, "write_followed_file", Mock(side_effect=OSError(errno.ENOSPC, "full")))
    assert start(tmp_path, "timeout 9\n").plan.config.integer("timeout") == 9
