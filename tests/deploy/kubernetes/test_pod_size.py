"""The room that a pod reads from its StatefulSet."""

import pytest

from deploy.advice.room import NodeSize
from deploy.kubernetes.pod_size import size_of

MIB = 1 << 20


@pytest.mark.parametrize(
    ("arguments", "size"),
    [
        ("--set=zone=$(ZONE) --memory-percent=$(MEMORY_PERCENT)", NodeSize(768 * MIB)),
        ("--memory-percent=75 --set=maxmemory=$(MAXMEMORY)", NodeSize(100 * MIB)),
        ("--set maxmemory=2gb", NodeSize(974 * MIB)),
        ("--memory-percent 50 --set=tiering-max-bytes=1gb", NodeSize(512 * MIB, 1024 * MIB)),
        ("--set=maxmemory=$(OTHER)", None),
    ],
)
def test_the_arguments_and_the_limit_give_the_size(arguments, size):
    container = {"args": arguments.split(), "resources": {"limits": {"memory": "1Gi"}}}
    assert size_of(container, {"MEMORY_PERCENT": "75", "MAXMEMORY": "100mb"}) == size
