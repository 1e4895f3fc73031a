"""The cluster for the tests of `make kubernetes`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest


@pytest.fixture(scope="session")
def kubeconfig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """That of the real cluster to test with, see namespace.py."""
    from tests.kubernetes.namespace import any_cluster

    with any_cluster(tmp_path_factory.mktemp("cluster")) as found:
        yield found
