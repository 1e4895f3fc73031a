"""Makes the routers that share a machine's ports one server to their clients. They are siblings.

    links.py           who the siblings are, and the requests between them
    clients.py         CLIENT LIST, KILL, UNBLOCK, PAUSE and UNPAUSE
    invalidations.py   CLIENT TRACKING ... REDIRECT to a sibling's client
    figures.py         the counters of INFO
    logs.py            ACL LOG, SLOWLOG, COMMANDLOG and AUDITLOG
    limits.py          each router's share of a user's rate limit

A router without `router-own-port` has none of this.
"""
