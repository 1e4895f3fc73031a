"""Random sequences of an operator's commands on a small real cluster: `chaos lifecycle --operator`."""
