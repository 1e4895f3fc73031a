"""The web console: shows a cluster to its operator and runs the operator's actions.

members          polls all members and computes rates
advice           adds advice to the health reasons of client/ (pure)
page_state       builds the JSON that the page renders (pure)
actions          planned failover, backup, rebalance, parameters; scaling has its own module
harm             warns of what an action or a typed command would evict
jobs             runs long actions in the background
survey           key analysis
clients          the rates of users and clients, and closing their connections
history          keeps the figures of the last hours (pure)
data_connection  bounded connections to a database or a key, for the next four lines
key_search       finds keys; key_viewer and json_tree read them; key_changes changes them
key_expiry       tells the TTL that a change leaves
key_deletion     deletes the keys of a search
audit            logs what browsers do, and lists the cluster's audit log
indexes          search indexes and trial queries
namespaces       lists namespaces and makes one
users            ACL users and refused requests
command_box      runs typed commands
text             bytes as the page shows them and as the user types them (pure)
sessions         login sessions (pure); authentication applies them to HTTP requests
cluster, pages   the HTTP handlers
static/          the page itself, without a build step; uPlot.* are the unchanged files of uPlot 1.6.32

The console connects to the cluster as an ordinary client, with the credentials of the logged-in user.
Only the history is recorded with the credentials of the process.
"""
