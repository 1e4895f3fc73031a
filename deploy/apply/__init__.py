"""`grapevine apply`: look.py finds the facts, planner.py decides, and runner.py acts."""
