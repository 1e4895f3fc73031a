"""The suite `wheel-check`: builds the wheel in dist/, installs it, and runs a cluster and a drop-in."""

import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from redis import Redis
from redis.cluster import RedisCluster

from client.ports import free_ports
from tests.support.waiting import wait_until

ROOT = Path(__file__).resolve().parents[1]
KEYS = {f"key:{number}": b"%d" % number for number in range(200)}


def run(*words, cwd=None, env=None):
    done = subprocess.run(
        list(map(str, words)), cwd=cwd, env=env, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{' '.join(map(str, words))}\n{done.stdout}{done.stderr}"
    return done.stdout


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


def main():
    wheel = ROOT / run(sys.executable, "-m", "deploy.packaging.wheel", cwd=ROOT).strip()
    assert "manylinux" in wheel.name

    with tempfile.TemporaryDirectory() as scratch:
        home = Path(scratch)
        run(sys.executable, "-m", "venv", home)
        run(home / "bin/pip", "install", "--only-binary=:all:", wheel)
        modules = list(home.glob("lib/*/site-packages/grapevine/**/*.so"))
        assert modules
        assert run(Path(sys.executable).with_name("patchelf"), "--print-rpath", *modules).split() == []

        main_job(home / "bin/grapevine", home / "cluster")
        drop_in_job(home / "bin/grapevine", home / "drop-in")
    print(f"grapevine: {wheel.name} works")


if __name__ == "__main__":
    main()
