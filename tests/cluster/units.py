"""Processes that run the files of `grapevine apply` without systemd."""

import socket
import sys
import threading
from contextlib import contextmanager

from chaos.launching import AttachedProcess
from tests.cluster.local import HERE


@contextmanager
def supervised(kind, config, directory):
    """Starts the process again whenever it ends, as the systemd units do. Yields `systemctl stop`."""
    words = [sys.executable, "-m", "deploy.cli", kind, "--config", config, "--dir", directory]
    lock, children, stopped = threading.Lock(), [], threading.Event()

    def supervise():
        while lock.acquire(blocking=False):
            # As with a unit, Linux then gives it a share of the processor apart from the test's clients.
            children.append(AttachedProcess(words, cwd=HERE, start_new_session=True))
            lock.release()
            if children[-1].wait() or stopped.is_set():
                return

    def stop():
        stopped.set()
        children[-1].terminate()
        thread.join()

    thread = threading.Thread(target=supervise)
    thread.start()
    try:
        yield stop
    finally:
        with lock:
            for child in children:
                child.kill()
            thread.join()


def listens(host, port):
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0
