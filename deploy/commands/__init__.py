"""The command line. table.py lists the subcommands, and each has a module with its options and its code."""
