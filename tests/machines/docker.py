"""Stands in for `docker compose up` and `down` on a machine without a Docker engine.

Docker Compose itself reads the file. Each service then runs as in the image: as user 10001 with its extra
groups, on a read-only root, with its address and volumes. The directory in MACHINES holds the installed
wheel (image/), the volumes and the logs.

    docker.py COMPOSE NAMESPACE-PREFIX compose --project-directory DIR up|down [OPTION...] [SERVICE...]
"""

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

USER = 10001


def start(place, namespace, name, service):
    assert service["restart"] == "unless-stopped"
    assert service["read_only"]
    address = service["networks"]["default"]["ipv4_address"]
    subprocess.run(["ip", "-n", namespace, "addr", "replace", f"{address}/24", "dev", "eth0"], check=True)
    root = place / f"{name}.root"
    root.mkdir(exist_ok=True)
    lines = [
        f"mount -t tmpfs -o mode=755 tmpfs {root}",
        f"cd {root}",
        "mkdir proc",
        "mount -t proc proc proc",
    ]
    lines += [f"ln -s usr/{each} {each}" for each in ("bin", "sbin", "lib", "lib64")]
    lines += ["mkdir etc", "cp /etc/ld.so.cache etc/"]
    mounts = [("/usr", "/usr", "ro"), ("/dev", "/dev", "ro"), (place / "image", place / "image", "ro")]
    for volume in service["volumes"]:
        source = Path(volume["source"])
        if volume["type"] == "volume":
            source = place / source
            source.mkdir(exist_ok=True)
            os.chown(source, USER, USER)  # as the image's /data
        mounts.append((source, volume["target"], "ro" if volume.get("read_only") else "rw"))
    for source, target, mode in mounts:
        lines += [f"mkdir -p .{target}", f"mount --bind -o {mode} {source} .{target}"]
    user = f"--userspec={USER}:{USER} --groups={','.join(service['group_add'])}"
    command = f"chroot {user} . /usr/bin/env -C /data {place}/image/bin/{shlex.join(service['command'])}"
    lines += ["mount -o remount,ro .", f"exec {command}"]
    container = shlex.join(
        ["nsenter", f"--net=/run/netns/{namespace}", "unshare", "-mpf", "sh", "-ec", "\n".join(lines)]
    )
    stop = place / f"{name}.stop"
    stop.unlink(missing_ok=True)
    with (place / f"{name}.log").open("a") as log:
        words = ["sh", "-c", f"trap : TERM; until [ -e {stop} ]; do {container}; sleep 0.1; done; rm {stop}"]
        engine = subprocess.Popen(
            words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    (place / f"{name}.pid").write_text(str(engine.pid))


def stop(place, name):
    file = place / f"{name}.pid"
    if file.exists():
        (place / f"{name}.stop").touch()
        os.killpg(int(file.read_text()), signal.SIGTERM)
        file.unlink()
        while (place / f"{name}.stop").exists():
            time.sleep(0.05)


def main(compose, prefix, _compose, option, directory, verb, *rest):
    place = Path(os.environ["MACHINES"])
    model = subprocess.check_output([compose, option, directory, "config", "--format", "json"])
    subprocess.run([compose, option, directory, verb, *rest, "--help"], check=True, capture_output=True)
    named = [word for word in rest if not word.startswith("-")]
    services = json.loads(model)["services"]
    assert set(named) <= set(services)
    for number, (name, service) in enumerate(services.items(), 1):
        if name in named or not named:
            stop(place, name)
            if verb == "up":
                start(place, f"{prefix}{number}", name, service)


if __name__ == "__main__":
    main(*sys.argv[1:])
