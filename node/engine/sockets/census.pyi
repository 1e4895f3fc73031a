from node.engine.requests.acl import User
from node.engine.requests.session import Session

def memory_of(session: Session) -> int: ...

class ClientCounts:
    """Sizes are the capacities of buffers."""

    replication_links: int
    blocked: int
    watching: int
    subscribed: int
    client_bytes: int
    argument_bytes: int
    replica_bytes: int
    largest_input_bytes: int
    largest_output_bytes: int

class Census:
    """Connection statistics for INFO. See census.pyx."""

    def count(self) -> ClientCounts: ...
    def connections_by_user(self) -> dict[User, int]: ...
    def stalled(self) -> list[Session]: ...
    @property
    def noted_count(self) -> int: ...
