"""Listening sockets, TLS, the addresses that may connect, and the jobs that ask other members."""
