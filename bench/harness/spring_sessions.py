"""Lets Spring Session store sessions, and saves them as commands for `grapevine bench compression`.

It needs Java 25 and Maven 3.10, which fetches the libraries.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final, cast

import trio

from bench.harness.client import REPLY_S
from bench.harness.servers import grapevine_kind, running
from chaos.launching import ServerFailed
from client.call import call_ok
from client.errors import Failed
from client.resp import encode_command
from client.topology import Address

PROGRAM: Final = Path(__file__).parent / "spring"
_COMMANDS_SCRIPT: Final = """
local commands = {}
for _, key in ipairs(redis.call('KEYS', '*')) do
    table.insert(commands, {'HSET', key, unpack(redis.call('HGETALL', key))})
    table.insert(commands, {'EXPIRE', key, redis.call('TTL', key)})
end
return commands
"""


def sessions(records: Path, directory: Path) -> bytes:
    """The commands that store a session for each line of `records`.

    Raises:
        OSError, CalledProcessError: Maven or Java is missing, or has failed.
    """
    home = shutil.copytree(PROGRAM, directory / "spring")
    subprocess.run(["mvn", "-q", "-B", "dependency:copy-dependencies"], cwd=home, check=True)
    with running(grapevine_kind(), directory / "node") as node:
        java = ["java", "-cp", "target/dependency/*", "Sessions.java", str(node.port), str(records.resolve())]
        subprocess.run(java, cwd=home, check=True)
        call = partial(call_ok, Address("127.0.0.1", node.port), timeout_ms=1000 * REPLY_S)
        commands = trio.run(call, "EVAL", _COMMANDS_SCRIPT, "0")
    return b"".join(encode_command(*words) for words in cast("list[list[bytes | int]]", commands))


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.harness.spring_sessions", description=__doc__)
    parser.add_argument("records", type=Path, help="a file with a JSON object on each line")
    parser.add_argument("out", type=Path, help="the file to write")
    options = parser.parse_args(words)
    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-spring-") as name:
            options.out.write_bytes(sessions(options.records, Path(name)))
    except (OSError, subprocess.CalledProcessError, ServerFailed, Failed) as failure:
        print(f"{parser.prog}: {failure}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
