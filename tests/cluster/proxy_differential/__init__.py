"""Random requests through the proxy and to a real Redis and memcached, while the cluster is disturbed.

    python -m tests.cluster.proxy_differential --minutes 30

dialects  The random requests of each protocol, and how replies and data are read.
clients   Sends each batch to both sides, and compares.
databases One client that sees whole databases, and changes which are spread.
families  The node's random commands of each data type, one at a time.
state     Tracking, subscriptions, watches and logins.
faults    The cluster, and what is done to it.
"""
