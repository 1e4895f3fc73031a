"""Looks at a running cluster, and says what is wrong with it.

node_view.py        fetches one member's view; discovery.py finds all members
finding.py          the result of every check
health.py           judges a cluster from those views; member_health.py has the rules for one member
cluster_checks.py   finds what works today and will hurt later
"""
