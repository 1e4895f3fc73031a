"""Compiles node/engine for setup.py. An installed Grapevine does not contain this folder."""
