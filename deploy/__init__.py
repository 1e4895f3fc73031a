"""Everything that installs, starts and operates a cluster (docs/internals/architecture.md)."""
