"""Lets a cluster or replication group follow another cluster or server. docs/reference/following.md has the
design.
"""
