from node.engine.requests.registry import Command
from node.engine.requests.session import Session

NOTICE: bytes

def resume(session: Session) -> None: ...
def send_notice(session: Session, command: Command, token: int) -> None: ...
