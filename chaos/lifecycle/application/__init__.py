"""An application on redis-py that judges a server by its own records. It knows only an address."""
