"""The router: one stable address that redirects or proxies clients to a cluster. It holds no data.

routes     builds the engine's table of slot owners from the topology (pure)
commands   which of a node's commands a router answers, redirects or refuses
drain      ends the clients of a router that stops, without losing a reply
server     the entry point, which builds the engine, the pump and gossip
"""
