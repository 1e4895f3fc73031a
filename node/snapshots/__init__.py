"""What a shard holds, and the one mechanism that copies it: for files, replicas, backups and slot moves."""
