from node.engine.proxy.forwarding import Client

HELD_S: float
GAVE_UP: str

def has_left(client: Client) -> bool: ...
def has_left_unread(fd: int, held_ms: int) -> bool: ...
