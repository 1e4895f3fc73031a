"""Runs the `add` and `find` of a stack's program for search_stacks.py, in that stack's environment."""

import json
import sys
from contextlib import redirect_stdout
from importlib import import_module
from pathlib import Path

program = Path(sys.argv[1])
sys.path.insert(0, str(program.parent))
answers = sys.stdout

with redirect_stdout(sys.stderr):
    stack = import_module(program.stem)
    for line in sys.stdin:
        if name := line.strip():
            stack.add(name)
        print(json.dumps(stack.find()), file=answers, flush=True)
