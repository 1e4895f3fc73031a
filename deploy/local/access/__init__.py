"""Who gets into a local cluster: passwords, users, the members' login, the bus key and TLS."""
