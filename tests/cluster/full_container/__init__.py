"""Random saves, full syncs and stops beside heavy loads, at a drop-in and at Redis in a real memory cgroup.

data.py       the shapes of data, and the model that says what a server must hold
servers.py    the drop-in and Redis, each in a container
loads.py      what clients do
events.py     what the server does meanwhile
cases.py      draws a case from a seed, plays it, and holds the promises
__main__.py   the command line, and the search for the fullest data set
"""
