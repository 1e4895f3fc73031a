from node.engine.data.database_layout import DatabaseLayout
from node.engine.requests.session import Session

def layout_for(call: Session) -> DatabaseLayout:
    """The layout that applies to this session."""

def read_refusal(call: Session) -> bytes | None:
    """The error for a read in the session's database, if that is closed; otherwise None."""

def hides(call: Session, name: bytes) -> bool:
    """Whether this stored name, or any name that begins with it, belongs to another database."""

def name_refusal(call: Session, name: bytes) -> bytes | None:
    """The error for a key that belongs to another database; otherwise None."""

def is_own_number(call: Session, number: int) -> bool:
    """Whether this number means the whole database that the session is in."""
