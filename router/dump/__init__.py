"""The cluster's data as one file in Redis's form, for `redis-cli --rdb`.

child   Runs the conversion in a child process.
sync    SYNC and REPLCONF.
"""
