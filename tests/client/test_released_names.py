"""The modules that a released manual names can still be imported."""

from importlib import import_module

import pytest


@pytest.mark.parametrize("name", ["health", "risks"])
def test_a_moved_module_keeps_its_public_names(name):
    old, new = vars(import_module(f"client.{name}")), vars(import_module(f"client.inspection.{name}"))
    assert [each for each in new if not each.startswith("_") and old.get(each) is not new[each]] == []
