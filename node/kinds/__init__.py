"""The members' part in changing the kind of a database that has keys. change.py describes the steps."""
