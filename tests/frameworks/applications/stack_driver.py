"""Runs the `add` and `find` of a stack's program for search_stacks.py, in that stack's environment."""

import json
import sys
from contextlib import redirect_stdout
from importlib import import_module
from pathlib import Path

from redis import ConnectionError

program = Path(sys.argv[1])
sys.path.insert(0, str(program.parent))
answers = sys.stdout


def is_disconnection(error):
    """Some libraries wrap the client's error in their own."""
    return error is not None and (isinstance(error, ConnectionError) or is_disconnection(error.__context__))


with redirect_stdout(sys.stderr):
    stack = import_module(program.stem)
    for line in sys.stdin:
        try:
            if name := line.strip():
                stack.add(name)
            names = stack.find()
        except Exception as error:
            if not is_disconnection(error):
                raise
            names = None
        print(json.dumps(names), file=answers, flush=True)
