"""Grapevine works on a Python that was built on an old system, as conda-forge's are."""

import importlib
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

import grapevine
from deploy.processes import pidfd_of
from node.lifecycle.system_calls import memfd_create, pidfd_open, pidfd_send_signal

# Python leaves these out if the headers of its build machine lack them.
OPTIONAL = re.compile(
    r"\b(?:os\.(?:pidfd_open|memfd_create|getrandom|copy_file_range|P_PIDFD|MFD_\w+|RWF_\w+|GRND_\w+)"
    r"|socket\.(?:TCP_NOTSENT_LOWAT|TCP_FASTOPEN\w+|TCP_INQ|SO_INCOMING_\w+|IP_BIND_ADDRESS_NO_PORT)"
    r"|signal\.pidfd_send_signal)\b"
)


def sources():
    return [path for package in grapevine.PACKAGES for path in Path(grapevine.HERE, package).rglob("*.py")]


def test_no_source_uses_a_name_that_python_may_lack():
    assert [(path, found) for path in sources() if (found := OPTIONAL.findall(path.read_text()))] == []


def test_this_python_has_each_constant_of_the_system_that_a_source_uses():
    """On another Python, this finds the names that OPTIONAL lacks."""
    constant = re.compile(
        r"(?<![\w.])(errno|fcntl|mmap|os|resource|select|signal|socket|time)\.([A-Z][A-Z\d_]+)\b"
    )
    used = {each for path in sources() for each in constant.findall(path.read_text())}

    assert ("socket", "TCP_NODELAY") in used
    assert [name for module, name in used if not hasattr(importlib.import_module(module), name)] == []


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
