"""Looks at a running cluster, and says what is wrong with it.

node_view.py    fetches one member's view; discovery.py finds all members
health.py       judges a cluster from those views; problems.py lists the reasons
risks.py        finds what works today and will hurt later
"""
