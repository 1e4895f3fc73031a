"""Fixtures that several files of this folder use."""

from tests.node.cluster.two_shards import shards

__all__ = ["shards"]
