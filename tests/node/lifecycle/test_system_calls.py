"""Grapevine works on a Python that was built on an old system, as conda-forge's are."""

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

import grapevine
from deploy.local.processes import pidfd_of
from node.lifecycle.system_calls import memfd_create, pidfd_open, pidfd_send_signal

# Python leaves these out if the headers of its build machine lack them.
OPTIONAL = re.compile(
    r"\b(?:os\.(?:pidfd_open|memfd_create|getrandom|copy_file_range|P_PIDFD|MFD_\w+|RWF_\w+|GRND_\w+)"
    r"|signal\.pidfd_send_signal)\b"
)


def test_no_source_uses_a_function_that_python_may_lack():
    root = Path(grapevine.HERE)
    files = [path for package in grapevine.PACKAGES for path in (root / package).rglob("*.py")]
    assert [(path, found) for path in files if (found := OPTIONAL.findall(path.read_text()))] == []


def has_pidfds():
    with pidfd_of(os.getpid()) as descriptor:
        return descriptor is not None


@pytest.mark.skipif(not has_pidfds(), reason="needs Linux 5.3")
def test_a_process_is_signalled_through_its_descriptor():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        descriptor = pidfd_open(child.pid)
        pidfd_send_signal(descriptor, signal.SIGKILL)
        assert child.wait() == -signal.SIGKILL
    with pytest.raises(ProcessLookupError):
        pidfd_send_signal(descriptor, signal.SIGKILL)
    os.close(descriptor)
    with pytest.raises(ProcessLookupError):
        pidfd_open(2**31 - 1)


def test_a_file_in_memory_is_not_inherited():
    with open(memfd_create("test"), "wb", buffering=0) as file:
        file.write(b"grape")
        assert (os.pread(file.fileno(), 9, 0), os.get_inheritable(file.fileno())) == (b"grape", False)
