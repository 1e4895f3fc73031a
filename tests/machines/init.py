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


def text_of(unit):
    own = RUN / "system" / unit
    return (own if own.exists() else UNITS / f"{unit.partition('@')[0]}@.service").read_text()


def settings_of(unit):
    instance = unit.removesuffix(".service").partition("@")[2]
    text = text_of(unit)
    for specifier, value in (("%i", instance), ("%E", "/etc"), ("%S", "/var/lib")):
        text = text.replace(specifier, value)
    return dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))


def variables_in(file):
    return re.findall(r"^(\w+)=(.*)$", file.read_text(), re.MULTILINE) if file.exists() else []


def start(unit):
    settings, environment = settings_of(unit), {"PATH": "/usr/bin"}
    if file := settings.get("EnvironmentFile"):
        environment |= variables_in(Path(file.lstrip("-")))
    environment |= variables_in(Path(f"/etc/{settings['StateDirectory']}.digest"))  # as provision.sh adds it
    Path("/var/lib", settings["StateDirectory"]).mkdir(parents=True, exist_ok=True)
    with (RUN / f"{unit}.log").open("a") as log:
        child = subprocess.Popen(
            settings["ExecStart"].split(), env=environment, stdout=log, stderr=log, start_new_session=True
        )
    (RUN / f"{unit}.new").write_text(str(child.pid))
    (RUN / f"{unit}.new").replace(RUN / f"{unit}.pid")
    return child


def supervise():
    (RUN / "system").mkdir(parents=True)
    (RUN / "private").touch()
    running = {}
    while True:
        for unit in (each.name for each in ENABLED.glob("*")):
            if unit not in running or running[unit].poll() is not None:
                assert settings_of(unit)["Restart"] == "always"
                running[unit] = start(unit)
        time.sleep(0.5)


def stop(pid):
    """Waits until it is gone, or a zombie. conda-forge's Python has no `os.pidfd_open`."""
    with suppress(ProcessLookupError, FileNotFoundError):
        os.kill(pid, signal.SIGTERM)
        while "State:\tZ" not in Path(f"/proc/{pid}/status").read_text():
            time.sleep(0.05)


def pid_of(unit):
    file = RUN / f"{unit}.pid"
    return int(file.read_text()) if file.exists() else 0


def systemctl(verb, *words):
    for unit in (f"{each.removesuffix('.service')}.service" for each in words if "@" in each):
        pid = pid_of(unit)
        match verb:
            case "cat":
                print(text_of(unit))
            case "show":
                print(pid if "MainPID" in words else "")

            case "enable":
                ENABLED.mkdir(exist_ok=True)
                (ENABLED / unit).touch()
            case "start":
                start(unit)
            case "reload" if pid:
                assert settings_of(unit)["ExecReload"] == "kill -HUP $MAINPID"
                os.kill(pid, signal.SIGHUP)
            case "restart" if pid:
                stop(pid)
                while pid_of(unit) == pid:  # `supervise` starts it again
                    time.sleep(0.05)

            case "stop" if pid:
                stop(pid)
            case "disable" if pid and "--now" in words:
                (ENABLED / unit).unlink()
                stop(pid)
            case _:
                raise SystemExit(f"the stand-in cannot do systemctl {verb} {unit}")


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
