"""Random sequences on a small real cluster: `chaos lifecycle --operator`, and `--owner` beside Redis."""
