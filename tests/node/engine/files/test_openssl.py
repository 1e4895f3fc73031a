"""Which OpenSSL the engine loads."""

import subprocess
import sys

# A compiled module looks up `open` once, at its import, so this takes a new process.
WITH_MAPS_FROM_STDIN = """
import builtins, sys
real = open
builtins.open = lambda path, *more, **named: (
    sys.stdin if path == "/proc/self/maps" else real(path, *more, **named)
)
from node.engine.files.openssl import _library_path
print(_library_path())
"""


def test_the_loaded_library_is_found_in_a_folder_whose_name_has_a_space(pytestconfig):
    library = "/opt/Team Tools/lib/libssl.so.3"
    maps = f"7f00-7f10 rw-p 00000000 00:00 0 \n7f10-7f20 r--p 00000000 08:01 42        {library}\n"
    command = [sys.executable, "-c", WITH_MAPS_FROM_STDIN]
    assert (
        subprocess.check_output(command, input=maps, text=True, cwd=pytestconfig.rootpath) == f"{library}\n"
    )
