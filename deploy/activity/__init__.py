"""Who uses a cluster, and how much: for `grapevine top`, `grapevine disconnect` and the console."""
