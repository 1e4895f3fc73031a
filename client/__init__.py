"""How nodes, routers and tools talk to a node. Applications use their own Redis or memcached client.

call.py         sends commands to a node
connection.py   long-lived connections and a cluster client
inspection/     finds a cluster's members, and judges its health
"""
