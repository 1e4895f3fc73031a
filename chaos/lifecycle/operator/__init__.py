"""Random sequences on a small real cluster: `chaos lifecycle --operator`, and `--owner` for a drop-in."""
