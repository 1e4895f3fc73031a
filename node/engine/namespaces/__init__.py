"""Namespaces: what each group of keys uses, and its limits. Imported when the first is defined."""
