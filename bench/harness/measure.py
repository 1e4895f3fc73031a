"""What a process costs and on what machine it was measured, read from /proc. No dependency, Linux only."""

import os
import platform
import re
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

PROC: Final = Path("/proc")
REST_POLL_S: Final = 0.0005
REST_S_MAX: Final = 0.1
STAT_BYTES: Final = 64  # enough for the id, the name and the state
PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")


def cpu_ns(pid: int) -> int:
    """CPU time of all threads that a process has or had, user and system, in ns.

    Raises:
        OSError: there is no such process.
    """
    return time.clock_gettime_ns(~pid << 3 | 2)  # the clock that clock_getcpuclockid(3) returns


def family_cpu_ns(pid: int) -> int:
    """Like `cpu_ns`, with the children that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    return cpu_ns(pid) + (int(fields[13]) + int(fields[14])) * 1_000_000_000 // os.sysconf("SC_CLK_TCK")


def written_bytes(pid: int) -> int:
    """What a process and its ended children have written to disks. Raises OSError."""
    words = Path(f"/proc/{pid}/io").read_text().split()
    return int(words[words.index("write_bytes:") + 1])


def resting_cpu_ns(pids: Sequence[int]) -> int:
    """The CPU time of processes, once their main threads sleep, or after REST_S_MAX.

    The kernel adds a thread's time when it goes to sleep, and otherwise only every few milliseconds.
    """
    end_s = time.monotonic() + REST_S_MAX
    while any(map(_is_running, pids)) and time.monotonic() < end_s:
        time.sleep(REST_POLL_S)
    return sum(map(cpu_ns, pids))


def _is_running(pid: int) -> bool:
    with open(f"{PROC}/{pid}/stat", "rb", buffering=0) as file:  # a sweep asks this thousands of times
        return file.read(STAT_BYTES).rpartition(b")")[2].startswith(b" R")


def openssl_version(pid: int) -> str:
    """The version of the OpenSSL that a process has loaded or was linked with; else "unknown"."""
    library = re.search(r"/.*/libcrypto\.so[.\d]*$", (PROC / str(pid) / "maps").read_text(), re.MULTILINE)
    code = Path(library[0]) if library else PROC / str(pid) / "exe"
    found = re.search(rb"OpenSSL (\d+\.\d+\.\w+) +\d+ \w+ \d{4}", code.read_bytes())
    return found[1].decode() if found else "unknown"


def voluntary_switches(pid: int) -> int:
    """How often the main thread has gone to sleep of its own accord."""
    for line in (PROC / str(pid) / "status").read_text().splitlines():
        if line.startswith("voluntary_ctxt_switches:"):
            return int(line.split()[1])
    return 0  # a kernel without CONFIG_SCHED_INFO tells none


def resident_bytes(pid: int) -> int:
    """Resident memory of a process."""
    return int((PROC / str(pid) / "statm").read_text().split()[1]) * PAGE_BYTES


def peak_resident_bytes(pid: int) -> int:
    """The most memory that was resident since the process began, or since `reset_peak_resident`."""
    for line in (PROC / str(pid) / "status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) * 1024
    return resident_bytes(pid)


def reset_peak_resident(pid: int) -> None:
    """Makes the present resident memory the peak of the process."""
    (PROC / str(pid) / "clear_refs").write_text("5")


def machine() -> dict[str, str | int]:
    """What somebody needs to know to compare our figures with theirs."""
    models = [
        line.partition(":")[2].strip()
        for line in (PROC / "cpuinfo").read_text().splitlines()
        if line.startswith("model name")
    ]
    return {
        "cpu": models[0] if models else platform.machine(),
        "cores": os.cpu_count() or 0,
        "kernel": platform.release(),
        "python": platform.python_version(),
        "compiler": platform.python_compiler(),
        # As `chrt --fifo 10 grapevine bench ...` has it: whatever else the machine has to do waits.
        "real_time": int(os.sched_getscheduler(0) in (os.SCHED_FIFO, os.SCHED_RR)),
    }


def commit() -> str:
    """The commit of the checkout these packages come from.

    With a plus sign when it was changed; '' if none. The copy that deploy/sanitize.sh makes has that of its
    original.
    """
    here = Path(__file__).resolve().parent
    root = here.parents[1]
    if root.parts[-2:] == ("build", "sanitize"):
        root = root.parents[1]
    if not (root / ".git").exists():
        return ""
    described = subprocess.run(
        ["git", "describe", "--always", "--dirty=+", "--abbrev=12"],
        cwd=here, capture_output=True, text=True, check=False,
    )  # fmt: skip
    return described.stdout.strip()
