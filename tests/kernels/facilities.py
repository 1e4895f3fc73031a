"""What Grapevine asks of a kernel, and how a test takes each facility away.

A row is a refused system call, or a pattern of hidden paths.
"""

import errno
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from chaos.kernels import Refusal, refuse, unknown_option

TCP, IP, IPV6, SOCKET = socket.IPPROTO_TCP, socket.IPPROTO_IP, socket.IPPROTO_IPV6, socket.SOL_SOCKET


def _calls(names):
    return {name: Refusal(name) for name in names.split()}


def _files(patterns):
    return {pattern: pattern for pattern in patterns.split()}


def _unknown(call, *arguments):
    return Refusal(call, arguments, errno.EINVAL)


# A drop-in runs without all of these.
OPTIONAL = {
    **_calls("pidfd_open pidfd_send_signal memfd_create getrandom fallocate sched_setaffinity timer_create"),
    **_calls("clone3 close_range copy_file_range faccessat2 preadv2 rseq statx"),  # by Python or glibc
    "MADV_POPULATE_WRITE": _unknown("madvise", None, None, 23),
    "MADV_NOHUGEPAGE": _unknown("madvise", None, None, 15),
    "PR_SET_MM": _unknown("prctl", 35),
    "F_OFD_GETLK": _unknown("fcntl", None, 36),
    "F_OFD_SETLK": _unknown("fcntl", None, 37),
    "TCP_RTO_MAX_MS": unknown_option(TCP, 44),
    "TCP_NOTSENT_LOWAT": unknown_option(TCP, 25),
    "TCP_USER_TIMEOUT": unknown_option(TCP, 18),
    "TCP_INFO": unknown_option(TCP, 11, "getsockopt"),
    "IP_RECVERR": unknown_option(IP, 11),
    "IP_MINTTL": unknown_option(IP, 21),
    "IPV6_RECVERR": unknown_option(IPV6, 25),
    "IPV6_MINHOPCOUNT": unknown_option(IPV6, 73),
    "SO_REUSEPORT": unknown_option(SOCKET, 15),
    "SO_ATTACH_FILTER": unknown_option(SOCKET, 26),
    "SO_DETACH_FILTER": unknown_option(SOCKET, 27),
    **_files("/proc/locks /proc/meminfo /proc/net* /proc/sys/* /sys/*"),
    **_files("/proc/*/fdinfo* /proc/*/io /proc/*/comm /proc/*/status /proc/*/oom_score_adj"),
    **_files("/proc/*/cgroup /proc/*/mountinfo /proc/*/cmdline /proc/*/cwd"),
}

# Without one of these, a start is refused.
REQUIRED = {
    **_calls("epoll_create1 eventfd2 timerfd_create accept4"),
    **_files("/proc/*/stat /proc/*/statm /proc/*/maps /proc/*/fd /proc*"),
}

# Linux 2.4 had these, and sandboxes have them. Redis or its allocator uses most of them too.
EVERYWHERE = {
    *("SO_REUSEADDR", "SO_KEEPALIVE", "SO_LINGER", "SO_ERROR", "SO_RCVBUF", "SO_PEERCRED", "IPV6_V6ONLY"),
    *("TCP_NODELAY", "TCP_KEEPIDLE", "TCP_KEEPINTVL", "TCP_KEEPCNT", "MADV_DONTNEED", "PR_SET_DUMPABLE"),
}


def as_forbidden(row):
    """The row as an old container profile answers. With that answer to clone3, glibc starts no thread."""
    return row._replace(error=errno.EPERM) if isinstance(row, Refusal) and row.call != "clone3" else row


def without(rows, directory, work):
    """Returns `work(environment)`. The processes that it starts with this environment lack the rows."""
    library = directory / "hidden_files.so"
    source = Path(__file__).with_name("hidden_files.c")
    subprocess.run(["cc", "-std=gnu23", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    environment = os.environ | {
        "LD_PRELOAD": f"{os.environ.get('LD_PRELOAD', '')} {library}",
        "HIDDEN_FILES": " ".join(each for each in rows if isinstance(each, str)),
    }

    with ThreadPoolExecutor(1) as thread:  # the filter ends with it
        thread.submit(refuse, [each for each in rows if isinstance(each, Refusal)]).result()
        return thread.submit(work, environment).result()
