"""What a local cluster is to be, and the rules that decide it. No I/O."""
