"""The one mechanism that copies a shard's data: for files, replicas, backups and slot moves."""
