"""Stands in for systemd where a test may not make cgroups: as process 1, `systemctl` and `journalctl`.

It reads ExecStart, EnvironmentFile, ExecReload and Restart=always from the units. It applies none of their
restrictions, and its processes are root's.
"""

import os
import re
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

UNITS, RUN = Path("/etc/systemd/system"), Path("/run/systemd")
ENABLED = UNITS / "multi-user.target.wants"


def settings_of(unit):
    template, instance = unit.removesuffix(".service").split("@")
    text = (UNITS / f"{template}@.service").read_text()
    for specifier, value in (("%i", instance), ("%E", "/etc"), ("%S", "/var/lib")):
        text = text.replace(specifier, value)
    return dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))


def variables_in(file):
    return re.findall(r"^(\w+)=(.*)$", file.read_text(), re.MULTILINE) if file.exists() else []


def start(unit):
    settings, environment = settings_of(unit), {"PATH": "/usr/bin"}
    assert settings["Restart"] == "always"
    if file := settings.get("EnvironmentFile"):
        environment |= variables_in(Path(file.lstrip("-")))
    environment |= variables_in(Path(f"/etc/{settings['StateDirectory']}.digest"))  # as provision.sh adds it
    Path("/var/lib", settings["StateDirectory"]).mkdir(parents=True, exist_ok=True)
    with (RUN / f"{unit}.log").open("a") as log:
        child = subprocess.Popen(
            settings["ExecStart"].split(), env=environment, stdout=log, stderr=log, start_new_session=True
        )
    (RUN / f"{unit}.pid").write_text(str(child.pid))
    return child


def supervise():
    (RUN / "system").mkdir(parents=True)
    (RUN / "private").touch()
    running = {}
    while True:
        for unit in (each.name for each in ENABLED.glob("*")):
            if unit not in running or running[unit].poll() is not None:
                running[unit] = start(unit)
        time.sleep(0.5)


def stop(pid):
    """Waits until it is gone, or a zombie. conda-forge's Python has no `os.pidfd_open`."""
    with suppress(ProcessLookupError, FileNotFoundError):
        os.kill(pid, signal.SIGTERM)
        while "State:\tZ" not in Path(f"/proc/{pid}/status").read_text():
            time.sleep(0.05)


def systemctl(verb, *words):
    for unit in (f"{each.removesuffix('.service')}.service" for each in words if "@" in each):
        if verb == "enable":
            ENABLED.mkdir(exist_ok=True)
            (ENABLED / unit).touch()
            continue
        if verb == "show" and not (RUN / f"{unit}.pid").exists():
            print(0)
            continue
        pid = int((RUN / f"{unit}.pid").read_text())
        if verb == "show":
            print(pid)
        elif verb == "reload":
            assert settings_of(unit)["ExecReload"] == "kill -HUP $MAINPID"
            os.kill(pid, signal.SIGHUP)
        elif verb == "try-restart":  # `supervise` starts it again
            stop(pid)
        elif verb == "disable" and "--now" in words:
            (ENABLED / unit).unlink()
            stop(pid)
        else:
            raise SystemExit(f"the stand-in lacks systemctl {verb}")


if __name__ == "__main__":
    match Path(sys.argv[0]).name:
        case "systemctl":
            systemctl(*sys.argv[1:])
        case "journalctl":
            for log in RUN.glob("*.log"):
                with suppress(BrokenPipeError):
                    print(log.read_text())
        case _:
            supervise()
