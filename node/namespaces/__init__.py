"""Namespaces above the engine: which ones a node has, and its reports about them."""
