"""Membership, failure detection, leases and majority decisions. Of ours, it imports only foundation."""
