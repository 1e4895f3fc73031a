from collections.abc import Callable, Mapping

from node.engine.requests.steps import Steps

def read_values(reply: bytes) -> Steps[object]: ...
def with_values(
    reply: bytes, names: frozenset[bytes], values_of: Callable[[], Mapping[str, str]]
) -> bytes: ...
