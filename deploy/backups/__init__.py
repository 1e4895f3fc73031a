"""Takes, lists, verifies and restores backups, for the commands, the console and the manager."""
