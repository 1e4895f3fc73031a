GUARDS: frozenset[str]
