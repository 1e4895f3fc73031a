"""Namespaces: what each group of keys uses, and the limits that it has. Imported when the first is defined."""
