"""The hiccups in which the machine of the clients' router loses power, beside Redis with Sentinel."""
