"""The cluster's data as one file in Redis's form: for `redis-cli --rdb`, and as the dump of a drop-in.

child       Runs a conversion in a child process.
commands    SAVE, BGSAVE, LASTSAVE and the parts of INFO and CONFIG GET that speak of the dump.
conversion  Makes the dump from the nodes' files.
history     What tells the copies of the data apart at a start.
kept_copies The copies that were set aside.
locks       How the routers of one machine take turns.
node_files  The snapshots in the nodes' directories.
record      Where the dump is, and whether we wrote the file that is there.
replacing   What a save does with the file in the dump's place.
room        Whether the disk has space for the dump.
saver       When the running cluster writes the dump.
sync        SYNC and REPLCONF.
writer      How it gets the snapshots for that.

deploy/backups/dump_at_start.py and dump_at_stop.py are the launcher's part.
"""
