"""Stands in for the manual's `docker` commands on a machine without a Docker engine.

Docker Compose itself reads the file. Each service then runs as in the image: as process 1 and user 10001 with
its extra groups, on a read-only root, with its address, volumes and published ports. The directory in
MACHINES holds the installed wheel (image/), the volumes and the logs.

    docker.py COMPOSE NAMESPACE-PREFIX WORDS-AFTER-DOCKER...
"""

import argparse
import json
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

CONTAINERFILE = Path(__file__).parents[2] / "deploy/Containerfile"
USER = 10001
HEALTHY_S = 120


def as_in_image(place, root, service, command, variables=()):
    """The words that run a command below this root."""
    user = [f"--userspec={USER}:{USER}", f"--groups={','.join(service.get('group_add', ()))}"]
    (of_image,) = re.findall(r"^ENV (.*)", CONTAINERFILE.read_text(), re.MULTILINE)
    environment = [*of_image.replace("/opt/grapevine", f"{place}/image").split(), *variables]
    return ["chroot", *user, str(root), "/usr/bin/env", "-i", "-C", "/data", *environment, *command]


def start(place, namespace, name, service):
    assert service["restart"] == "unless-stopped"
    network = service.get("networks", {}).get("default") or {}
    address = network.get("ipv4_address") or unused_address(place)
    subprocess.run(["ip", "-n", namespace, "addr", "flush", "dev", "eth0"], check=True)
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
    mounts.append((sys.base_prefix, sys.base_prefix, "ro"))  # the image's Python
    for volume in service["volumes"]:
        source = Path(volume["source"])
        if volume["type"] == "volume":
            source = place / source
            source.mkdir(exist_ok=True)
            os.chown(source, USER, USER)  # as the image's /data
        mounts.append((source, volume["target"], "ro" if volume.get("read_only") else "rw"))
    for source, target, mode in mounts:
        lines += [f"mkdir -p .{target}", f"mount --bind -o {mode} {source} .{target}"]
    command = shlex.join(as_in_image(place, ".", service, service["command"]))
    lines += ["mount -o remount,ro .", f"exec {command}"]
    container = shlex.join(
        ["nsenter", f"--net=/run/netns/{namespace}", "unshare", "-mpf", "sh", "-ec", "\n".join(lines)]
    )
    script, listeners = "", []
    for port in service.get("ports", ()):
        listeners.append(socket.create_server((port["host_ip"], int(port["published"]))).detach())
        forwarder = f"{sys.executable} {Path(__file__).with_name('published_port.py')} {listeners[-1]}"
        script += f"nsenter --net=/run/netns/{namespace} {forwarder} {address} {port['target']} & "
    stop = place / f"{name}.stop"
    stop.unlink(missing_ok=True)
    script += f"trap : TERM; until [ -e {stop} ]; do {container}; sleep 0.1; done; rm {stop}"
    with (place / f"{name}.log").open("a") as log:
        engine = subprocess.Popen(
            ["sh", "-c", script],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
            pass_fds=listeners,
        )
    (place / f"{name}.pid").write_text(str(engine.pid))
    while not first_process(place, name):
        time.sleep(0.05)


def unused_address(place):
    """Each new container gets another one."""
    with (place / "addresses").open("a") as file:
        file.write(".")
        return f"172.17.0.{1 + file.tell()}"


def first_process(place, name):
    """The pid of the container's process 1; '' until it runs the command."""
    words = ["pgrep", "--oldest", "--uid", str(USER), "--session", (place / f"{name}.pid").read_text()]
    return subprocess.run(words, capture_output=True, text=True, check=False).stdout.strip()


def execute(place, name, service, command, variables=()):
    enter = ["nsenter", "--target", first_process(place, name), "--net", "--mount", "--pid"]
    return subprocess.call([*enter, *as_in_image(place, place / f"{name}.root", service, command, variables)])


def wait_healthy(place, name, service, command):
    deadline_s = time.monotonic() + HEALTHY_S
    while execute(place, name, service, command):
        assert time.monotonic() < deadline_s, f"{name} is unhealthy"
        time.sleep(0.2)


def stop(place, name):
    file = place / f"{name}.pid"
    if file.exists():
        (place / f"{name}.stop").touch()
        os.killpg(int(file.read_text()), signal.SIGTERM)
        file.unlink()
        while (place / f"{name}.stop").exists():
            time.sleep(0.05)


def run(place, prefix, words):
    """Unlike Docker, it returns only when the health check passes."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--detach", action="store_true", required=True)
    for option in ("name", "publish", "volume", "restart", "stop-timeout", "health-cmd", "health-interval"):
        parser.add_argument(f"--{option}")
    parser.add_argument("image")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    given = parser.parse_args(words)

    source, target = given.volume.split(":")
    service = {
        "restart": given.restart,
        "command": given.command,
        "volumes": [{"type": "volume", "source": source, "target": target}],
        "ports": [dict(zip(("host_ip", "published", "target"), given.publish.split(":"), strict=True))],
    }
    start(place, f"{prefix}1", given.name, service)
    wait_healthy(place, given.name, service, ["sh", "-c", given.health_cmd])


def run_compose(place, compose, prefix, option, directory, verb, *rest):
    model = subprocess.check_output([compose, option, directory, "config", "--format", "json"])
    subprocess.run([compose, option, directory, verb, "--help", *rest], check=True, capture_output=True)
    services = json.loads(model)["services"]
    if verb == "exec":
        variables = [f"{rest[1]}={os.environ[rest[1]]}"] if rest[0] == "-e" else []
        name, *command = rest[2 * len(variables) :]
        sys.exit(execute(place, name, services[name], command, variables))

    named = [word for word in rest if not word.startswith("-")]
    assert set(named) <= set(services)
    for number, (name, service) in enumerate(services.items(), 1):
        assert service["read_only"]
        if name in named or not named:
            stop(place, name)
            if verb == "up":
                start(place, f"{prefix}{number}", name, service)
            if "--wait" in rest:
                wait_healthy(place, name, service, service["healthcheck"]["test"][1:])


def main(compose, prefix, *words):
    place = Path(os.environ["MACHINES"])
    match words:
        case ["compose", *rest]:
            run_compose(place, compose, prefix, *rest)
        case ["run", *rest]:
            run(place, prefix, rest)
        case ["exec", name, *command]:
            sys.exit(execute(place, name, {}, command))
        case ["stop", name]:
            stop(place, name)
        case _:
            sys.exit(f"no stand-in for docker {shlex.join(words)}")


if __name__ == "__main__":
    main(*sys.argv[1:])
