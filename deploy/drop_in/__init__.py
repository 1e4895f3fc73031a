"""How a drop-in gets its data. That is below `--dir`, and Redis's files are only an import.

decision        What a start loads, or why it refuses. No I/O.
survey          Reads the facts for that.
takeover        Carries it out.
imports         What the drop-in remembers of it.
former_data     Keeps the nodes' files while `--restore` replaces them.
running_redis   Whether a Redis still uses its files.
older_dump      The dump that the drop-ins of 0.11 to 0.13 kept.
"""
