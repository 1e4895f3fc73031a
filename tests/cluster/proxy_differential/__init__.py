"""Random requests through the proxy and to a real Redis and memcached, while the cluster is disturbed.

    python -m tests.cluster.proxy_differential --minutes 30

dialects  The random requests of each protocol, and how replies and data are read.
clients   Sends each batch to both sides, and compares.
repeater  Sends pipelines again after a close, as redis-py does, and counts each write.
databases One client that sees whole databases, and changes which are spread.
families  The node's random commands of each data type, one at a time.
table     Every row of the command table: alone, in a transaction and in a script.
whole     The same rows in a drop-in's whole databases, beside a stand-alone node, with one shard and three.
refusals  What those databases may refuse.
audience  Who listens meanwhile: to events and channels, to invalidations, and with MONITOR.
search    FT commands in whole databases with equal names, beside that node.
caches    Tracking clients in several databases, whose caches must never stay stale.
logins    One client changes its user, and the users their rules.
narrow_users  What a connection has set up before a login, and users who lack most commands.
setting   What a seed draws: endpoint, database, protocol, user, hot keys and faults.
state     Tracking, subscriptions, watches and logins.
faults    The cluster and the group, and what is done to them.
"""
