"""The memory budget of a process: its limit, its accounts, and what gives way near the limit."""
