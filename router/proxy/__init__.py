"""Lets any Redis client use the whole cluster as one server.

audit                  The audit lines of the commands that the proxy passes on.
client_tracking        Client-side caching (CLIENT TRACKING) through the proxy.
command_routing        Builds the proxy's routing table from the command table.
crossslot              Counts the requests that are refused for keys in several slots.
databases              SELECT and numbered databases through the proxy.
dedicated_connections  Unshared node connections for blocking commands and WATCH.
fan_out                Merges the replies to commands that go to every primary.
info                   INFO with the primaries' data added up.
key_events             Collects keyspace notifications from all primaries.
memcached              The proxy's memcached port and its cluster-wide commands.
namespaces             Adds up the primaries' figures of each namespace.
node_connections       Connections to the nodes, shared by clients with the same login and protocol.
config_set             CONFIG SET at the proxy, which stands for the whole cluster.
proxy                  The proxy: serves clients without cluster support inside a router.
pubsub                 Relays pub/sub messages and MONITOR output to clients.
repeats                Decides which unanswered requests may run a second time.
reports                Joins the reports of the router and the primaries: logs, latencies and memory.
retries                Resends requests after a redirect, a refusal or a broken connection.
scratch                Runs a command on copies of keys that are on several nodes.
scripts                Caches Lua scripts and loads them on nodes that lack them.
search                 Forwards FT commands to one primary, which answers for all shards.
split                  Splits MSETEX and JSON.MSET by slot.
suspect_requests       Identifies the requests that may have crashed or stalled a node.
tiering_connections    Several connections to a node with data tiering, each for one client at a time.

Ordinary requests take the compiled path: node/engine/proxy/forwarding.pyx.
"""
