"""Reports on the engine as a whole."""
