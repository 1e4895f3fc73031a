# What INFO reports about all connections.
from node.engine.requests.session cimport Session


cdef class Census:
    cdef set sessions  # those that may be anything but an idle, ordinary client

    cdef inline int note(self, Session session) except -1:
        if not session.in_census:
            self.sessions.add(session)
            session.in_census = True
        return 0
