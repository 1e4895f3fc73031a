"""`grapevine chaos hiccups`: Grapevine and a Valkey Cluster go through the same trouble, side by side."""
