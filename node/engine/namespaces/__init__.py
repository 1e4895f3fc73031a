"""Namespaces: what each group of keys uses, and its limits."""
