from collections.abc import Iterable

from node.engine.requests.acl import User
from node.engine.requests.engine import Engine

def counters_of(user: User) -> dict[str, int]: ...
def reset_counters(engine: Engine, users: Iterable[User]) -> None: ...
