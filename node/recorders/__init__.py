"""What a process records about its own work: load figures, slow commands and the audit log."""
