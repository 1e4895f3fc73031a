"""The command line. table.py lists the subcommands. Each parses options, calls an operation, and prints."""
