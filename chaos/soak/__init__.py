"""`grapevine chaos soak`: runs a cluster under a steady load and finds what grows."""
