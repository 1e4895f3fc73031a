"""Lets any Redis client use the whole cluster as one server. proxy.py says what it promises, and why.

access_commands        ACL LOAD and CONFIG SET requirepass, for the whole cluster.
all_primaries          The commands that go to every primary.
attempts               The rule for pauses and timeouts when the proxy tries again.
audit                  The audit lines of the commands that the proxy passes on.
batches                Splits a transaction of only reads, or only plain writes, by slot.
busy_nodes             Tells a node that runs a long request from one that has failed.
client_state           Owns what a connection remembers: login, subscriptions, tracking and watches.
client_tracking        Client-side caching (CLIENT TRACKING) through the proxy.
command_routing        Builds the proxy's routing table from the command table.
confirmations          WAIT and WAITAOF, through failovers and slot moves.
connection_commands    The commands that read or change what node connections remember for a client.
crossslot              Counts the requests that are refused for keys in several slots.
databases              SELECT and numbered databases through the proxy.
dedicated_connections  Unshared node connections for blocking commands.
fan_out                Merges the replies to commands that go to every primary.
identity               What the clients of one node connection have in common.
info                   INFO with the primaries' data added up.
info_rules             Where each field of INFO and CLIENT LIST comes from.
key_events             Which subscriptions get keyspace events.
loading                Whether the data is still being loaded, or cannot be saved, for PING and INFO.
memcached              The proxy's memcached port and its cluster-wide commands.
message_order          Keeps a publisher's messages in order when another node takes over.
monitoring             INFO and the other reports.
monitor                Relays the MONITOR output of all primaries to a client.
namespaces             Adds up the primaries' figures of each namespace.
node_connections       Connections to the nodes, shared by clients with the same login and protocol.
config_set             CONFIG SET at the proxy, which stands for the whole cluster.
pacer                  Spreads the work for a crowd over many passes of the event loop.
proxy                  The proxy: serves clients without cluster support inside a router.
proven_scripts         Decides whether a script that was lost with its node counts as an ordinary command.
pubsub                 Subscribes at every node, once for all clients, and passes the messages on.
refusals               Records why the router gets no connection to a node that lives.
repeats                Decides which unanswered requests may run a second time.
reports                Joins the reports of the router and the primaries: logs, latencies and memory.
request                A command that the compiled path has handed to Python.
retries                Resends requests after a redirect, a refusal or a broken connection.
scratch                Runs a command on copies of keys that are on several nodes.
script_search          Asks the nodes for the text of a digest that the router does not know.
scripts                The router's copies of Lua scripts, for the nodes that lack them.
search                 Forwards FT commands to one primary, which answers for all shards.
server_config          CONFIG GET and CONFIG REWRITE at a drop-in.
silent_primaries       The primaries that MONITOR or CLIENT TRACKING has waited for in vain.
slot_commands          The commands whose slots Python must find.
spare_connections      The pool of node connections that serve one client at a time.
slot_map               CLUSTER SLOTS, SHARDS and NODES, in which the proxy names only itself.
slot_owners            The proxy's slot map.
split                  Splits JSON.MSET, and the commands in a batch, by slot.
state_changes          Keeps requests behind the subscriptions that have reached the router before them.
suspect_requests       Identifies the requests that may have crashed or stalled a node.
tiering_connections    Several connections to a node with data tiering, each for one client at a time.
transactions           WATCH and EXEC in the rare cases, and after a failed first attempt.
unconfirmed_writes     Which writes WAIT speaks of, and whether a failure may have lost one.
uplinks                The connection on which the proxy subscribes at one node.
wait_clock             Leaves pauses and the router's own standstill out of timeouts.

Ordinary requests take the compiled path: node/engine/proxy/forwarding.pyx.
"""
