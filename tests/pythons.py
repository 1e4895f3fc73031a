"""`make pythons`: builds the wheel for each Python version, installs it, and runs a cluster with it.

Arguments name the interpreters. Without any, it takes conda-forge's 3.11 to 3.14 (with micromamba), and those
of these versions that are on PATH. It works in build/pythons, and copies each wheel that passed to dist/.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
import traceback
from pathlib import Path

from redis import Redis
from redis.cluster import RedisCluster

from client.ports import free_ports
from tests.support.waiting import wait_until

ROOT = Path(__file__).resolve().parents[1]
PLACE = ROOT / "build" / "pythons"
VERSIONS = ("3.11", "3.12", "3.13", "3.14")
NOT_SOURCES = shutil.ignore_patterns(
    ".*", "__pycache__", "build", "dist", "tests", "docs", "*.egg-info", "*.so"
)
KEYS = {f"key:{number}": b"%d" % number for number in range(200)}


def run(*words, cwd=None, env=None):
    done = subprocess.run(
        list(map(str, words)), cwd=cwd, env=env, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{' '.join(map(str, words))}\n{done.stdout}{done.stderr}"
    return done.stdout


def interpreters():
    if not shutil.which("micromamba"):
        raise SystemExit("grapevine: install micromamba, or name the interpreters: ARGS='python3.12 ...'")
    for version in VERSIONS:
        conda = PLACE / f"conda-{version}"
        if not (conda / "bin/python").exists():
            run("micromamba", "create", "-y", "-p", conda, "-c", "conda-forge", f"python={version}", "pip")
        yield str(conda / "bin/python")
        found = shutil.which(f"python{version}")
        # pyenv has a stub on PATH even for a version that is not selected.
        if found and subprocess.run([found, "-V"], capture_output=True, check=False).returncode == 0:
            yield found


def build(python, place, sources):
    """The wheel, made as `make wheel` makes it."""
    settings = tomllib.loads((sources / "pyproject.toml").read_text())
    tools = [*settings["build-system"]["requires"], *settings["project"]["optional-dependencies"]["wheel"]]
    checkout, builder = place / "checkout", place / "tools/bin/python"
    shutil.rmtree(checkout, ignore_errors=True)
    shutil.copytree(sources, checkout)
    if not builder.exists():
        run(python, "-m", "venv", place / "tools")
    run(builder, "-m", "pip", "install", "--constraint", ROOT / "constraints.txt", *tools)
    run(builder, "setup.py", "--quiet", "build_ext", "--inplace", cwd=checkout)
    wheel = checkout / run(builder, "-m", "deploy.packaging.wheel", cwd=checkout).strip()
    assert "manylinux" in wheel.name
    return wheel


def main_job(program, directory):
    """Starts a cluster with a password and TLS, and keeps its keys through every command that signals."""
    port = free_ports(5).start
    environment = {"PATH": os.environ["PATH"], "SSL_CERT_FILE": str(directory / "tls/ca.crt")}
    where, url = ("--dir", directory), ("-u", f"rediss://127.0.0.1:{port + 4}")

    def grapevine(*words):
        return run(program, *words, cwd=directory.parent, env=environment)

    def members():
        words = [program, "status", "--json", *url]
        report = subprocess.run(words, env=environment, capture_output=True, check=False)
        return json.loads(report.stdout)["members"] if report.returncode == 0 else []

    def client():
        return RedisCluster("127.0.0.1", port + 4, ssl=True, ssl_ca_certs=environment["SSL_CERT_FILE"],
                            password=environment["REDISCLI_AUTH"])  # fmt: skip

    options = ("--detach", "--fork", "--auth", "--tls", "--shards", "1", "--set", "save=3600 1")
    grapevine("up", *where, *options, "--port", port, "--router-port", port + 4)
    try:
        environment["REDISCLI_AUTH"] = (directory / "password").read_text().strip()
        with client() as cache:
            cache.mset_nonatomic(KEYS)
            assert cache.eval("return cjson.encode({redis.call('get', KEYS[1])})", 1, "key:1") == b'["1"]'
            cache.json().set("document", "$", {"a": 1})
        grapevine("scale", *where, "--shards", "2")
        killed = next(each["pid"] for each in members() if each["role"] == "primary")
        os.kill(killed, signal.SIGKILL)
        wait_until(lambda: (now := members()) and killed not in [each["pid"] for each in now], within_s=120)
        grapevine("restart", *where)
        grapevine("backup", *url, "--to", directory / "backup")
        grapevine("restore", *url, "--verify", "--from", directory / "backup")
        with client() as cache:
            assert cache.mget_nonatomic(list(KEYS)) == list(KEYS.values())
            assert cache.json().get("document") == {"a": 1}
    finally:
        grapevine("down", *where)
    for log in directory.rglob("*.log"):
        assert "Traceback" not in log.read_text(), log.read_text()
        assert "Warning: " not in log.read_text(), log.read_text()


def drop_in_job(program, directory):
    """A plain client's requests pass the proxy, which a cluster client never uses."""
    port = free_ports(5).start
    options = ("--drop-in", "--detach", "--port", port, "--router-port", port + 4)
    run(program, "up", "--dir", directory, *options, cwd=directory.parent)
    try:
        with Redis("127.0.0.1", port + 4) as cache:
            cache.rpush("jobs", "first")
            assert cache.blpop("jobs")[1] == b"first"
    finally:
        run(program, "down", "--dir", directory, cwd=directory.parent)


def main(pythons):
    wheels, failed = {}, 0
    PLACE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        sources = shutil.copytree(ROOT, Path(scratch, "sources"), ignore=NOT_SOURCES)
        for number, python in enumerate(pythons or interpreters()):
            began_s = time.monotonic()
            name = run(python, "-c", "import sys; print(sys.version.partition(' (')[0])").strip()
            version, home = ".".join(name.split(".")[:2]), Path(scratch, str(number))
            try:
                if version not in wheels:
                    wheels[version] = build(python, PLACE / version, sources)
                run(python, "-m", "venv", home)
                run(home / "bin/pip", "install", "--only-binary=:all:", wheels[version])
                main_job(home / "bin/grapevine", home / "cluster")
                drop_in_job(home / "bin/grapevine", home / "drop-in")
            except AssertionError:
                traceback.print_exc()
                failed += 1
                print(f"{name} ({python}): FAILED", flush=True)
            else:
                (ROOT / "dist").mkdir(exist_ok=True)
                shutil.copy(wheels[version], ROOT / "dist")
                print(
                    f"{name}: {wheels[version].name} works ({time.monotonic() - began_s:.0f} s)", flush=True
                )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
