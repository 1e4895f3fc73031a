"""`grapevine up` in three steps, each once. Read them in this order:

read.py      the options, the configuration file, the directory, the machine  ->  Facts
resolve.py   Facts  ->  a Spec, or a refusal. No I/O
run.py       checks the Spec against the machine, writes its files, and supervises its processes
"""
