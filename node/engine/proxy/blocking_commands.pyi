from node.engine.proxy.backends import Backend
from node.engine.proxy.forwarding import Client
from node.engine.requests.session import Session

def block_without_task(
    client: Client, backend: Backend, words: list[bytes], commands: list[bytes]
) -> None: ...
def receipt_for(client: Session) -> bytes: ...
