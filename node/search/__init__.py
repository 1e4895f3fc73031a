"""Search indexes (the FT commands)."""
