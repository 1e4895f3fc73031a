from node.engine.requests.session import Session
from node.engine.sockets.pump import Pump

class Carried(Session):
    """One of two connections between which bytes are relayed without parsing. See tcp_relay.pyx."""

    def pair(self, pump: Pump, other: Carried) -> None: ...
    def part(self) -> bool: ...
    @property
    def input_ended(self) -> bool: ...
    @property
    def may_send_more(self) -> bool: ...

class CarriedNode(Carried):
    """The side of a pair that leads to the node."""

    @property
    def port(self) -> int: ...

def has_client_left(side: Session) -> bool: ...
