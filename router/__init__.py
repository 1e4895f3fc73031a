"""The router: one stable address that redirects or proxies clients to a cluster. It holds no data.

routes       builds the engine's table of slot owners from the topology (pure)
commands     which of a node's commands a router answers, redirects or refuses
cut_off      sends clients on to other routers, while this one has lost the cluster
failures     tells a primary's failure from a planned handover (pure)
drain        ends the clients of a router that stops, without losing a reply
time_limits  the time limits that depend on each other
server       the entry point, which builds the engine, the pump and gossip
"""
