from collections.abc import Callable

from node.engine.requests.session import Session

def reply_after_vote(on_reply: Callable[[Session, int], None]) -> None: ...
