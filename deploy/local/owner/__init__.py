"""The redis.conf of a drop-in, which stays the truth: its edits, CONFIG REWRITE, `pidfile` and `logfile`."""
