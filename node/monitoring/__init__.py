"""What a node reports: INFO, Prometheus metrics and readiness probes."""
