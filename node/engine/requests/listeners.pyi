from node.engine.requests.hot_keys import HotKeys
from node.engine.requests.pubsub import PubSub
from node.engine.requests.session import Session
from node.engine.requests.tracking import Tracking

class Listeners(HotKeys):
    """Clients that receive pushed messages. See listeners.pyx."""

    pubsub: PubSub
    tracking: Tracking
    notified: str
    def review(self) -> None: ...
    def monitor(self, session: Session) -> None: ...
    def key_deleted(self, database: int, key: bytes) -> None: ...
    def notify(self, classes: str) -> None: ...
