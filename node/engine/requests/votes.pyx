"""Lets a request that cannot wait, such as a script, delay its reply until the voters have what it changed."""

from node.engine.memory.checkpoints cimport progress
from node.engine.requests.call cimport is_client

cdef str VOTE_NOTE = "vote"  # in Session.notes, from the change to the reply


def reply_after_vote(on_reply):
    """Calls `on_reply(session, mark)` when the running request has replied. That must call `hold_for_vote`.

    The first call in a request counts.
    """
    if progress.session == NULL or not is_client(<Call> progress.session):
        return

    session = <object> progress.session
    session.notes = {VOTE_NOTE: on_reply, **(session.notes or {})}


cdef bint awaits_vote(Call session, Py_ssize_t mark) except -1:
    cdef dict notes = session.notes
    if notes is None or VOTE_NOTE not in notes:
        return False

    on_reply = notes.pop(VOTE_NOTE)
    if not notes:
        session.notes = None  # the hot path looks no further
    if session.out.used_bytes == mark:  # the client wants no reply
        return False
    on_reply(session, mark)
    return True
