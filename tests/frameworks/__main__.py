"""Frameworks and clients of other languages, each doing one real job (`make frameworks`).

    python -m tests.frameworks [--on MODE]... [NAME]...
    python -m tests.frameworks hiccups [--kinds A,B,...] [--program GRAPEVINE]

The second form takes three libraries through pauses and cuts, and eight through the loss of a machine.
A run without arguments does the jobs and the long cuts.

What they need is installed below .frameworks, so the first run takes minutes. A job is a program of its own:
it finds the server by REDIS_PORT and REDIS_MODE, and ends with 0 when all that it checked was so. With
`--on peer` or `--on peer-cluster` the same runs against Redis: what fails there, too, is no fault of ours.

On Debian, Sidekiq needs ruby and ruby-sidekiq, and Rails ruby-activesupport and ruby-redis. PHP needs
php-cli, php-memcached, php-redis, php-nrk-predis, php-symfony-cache and php-illuminate-{cache,redis,queue}.
The whole applications need mediawiki, php-sqlite3, php-redis, rspamd and postgresql, whose services can stay
off. Gitea, Ray and most search clients need micromamba, and StackExchange.Redis the SDK of .NET 10.
The other clients need JDK 25 with Maven 3.10, Go 1.27, Rust 1.100 and Node.js 26.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from chaos.lifecycle.machine import private
from tests.frameworks import hiccups
from tests.frameworks.applications.__main__ import APPLICATIONS
from tests.frameworks.applications.search_stacks import STACKS
from tests.frameworks.languages import INSTALLED, command, prepare
from tests.frameworks.servers import MODES, empty, serving

JOB_LIMIT_S: Final = 180
APPLICATION_LIMIT_S: Final = 600
REDIS_MODES: Final = {"cluster": "cluster", "peer-cluster": "cluster", "memcached-peer": "peer"}


@dataclass(frozen=True)
class Job:
    """A program, and the modes in which it can run besides `single` and `peer`.

    One for memcached clients runs in those modes only whose names begin with that, one about TLS in `secure`.
    `lacks_cluster_client` marks a library that cannot use a cluster but through the proxy.
    `is_keyless` marks one that only makes the calls of keyless.py, which checks the results.
    """

    language: str
    program: str
    modes: tuple[str, ...] = ("group",)
    memcached: bool = False
    secure: bool = False
    lacks_cluster_client: bool = False
    needs_namespaces: bool = False
    is_keyless: bool = False
    is_application: bool = False  # a whole one, which starts its own server (applications/) in `modes` only
    more_languages: tuple[str, ...] = ()

    def runs(self, mode: str) -> bool:
        if self.is_application:
            return mode in self.modes
        if mode == "drop-in":
            return self.runs("proxy")
        if mode == "peer-cluster":
            return self.runs("cluster")
        if self.secure or mode == "secure":
            return self.secure and mode == "secure"
        if self.memcached or mode.startswith("memcached"):
            return self.memcached and mode.startswith("memcached")
        return mode in ("single", *self.modes) or (mode == "peer" and not self.needs_namespaces)


KEYLESS: Final = {
    "lettuce": ("java", "Keyless lettuce"),
    "spring": ("java", "Keyless spring"),
    "jedis": ("java", "Keyless jedis"),
    "redisson": ("java", "Keyless redisson"),
    "go-redis": ("go", "./job keyless"),
    "ioredis": ("node", "keyless.js"),
    "redis-py": ("python", "keyless.py"),
    "stackexchange": ("dotnet", "out/keyless.dll"),
}
JOBS: Final = {
    "redis-py": Job("python", "redis_py.py", ("group", "cluster", "proxy")),
    "celery": Job("python", "celery_job.py", ("group", "proxy")),
    "rq": Job("python", "rq_job.py", ("group", "proxy")),
    "full-queue": Job("python", "full_queue.py", needs_namespaces=True),
    "full-queue-js": Job("node", "full_queue.js", needs_namespaces=True),
    "huey": Job("python", "huey_job.py", ("group", "proxy")),
    "dramatiq": Job("python", "dramatiq_job.py", ("group", "proxy")),
    "django-redis": Job("python", "django_job.py", ("group", "proxy", "spread")),
    "channels_redis": Job("python", "channels_job.py", ("group", "proxy")),
    "limits": Job("python", "limits_job.py", ("group", "cluster", "proxy")),
    "glide": Job("python", "glide_job.py", ("group", "cluster", "proxy")),
    "redisvl": Job("python_search", "redisvl_job.py", ("group", "cluster", "proxy")),
    "langchain": Job("python_search", "langchain_job.py", ("group", "proxy"), lacks_cluster_client=True),
    "langchain-js": Job("node_search", "langchain.js", ("group", "cluster", "proxy")),
    "langgraph": Job("python_search", "langgraph_job.py", ("group", "cluster", "proxy")),
    "llama-index": Job(
        "python_llama_index", "llama_index_job.py", ("group", "proxy"), lacks_cluster_client=True
    ),
    "mem0": Job("python_mem0", "mem0_job.py", ("group", "cluster", "proxy")),
    "redis-om": Job("python_search", "redis_om_job.py", ("group", "proxy"), lacks_cluster_client=True),
    "redis-om-js": Job("node_search", "redis_om.js", ("group", "cluster", "proxy")),
    "glide-search": Job("python_search", "glide_search.py", ("group", "cluster", "proxy")),
    "ioredis": Job("node", "ioredis.js", ("group", "cluster", "proxy")),
    "ioredis-tls": Job("node", "ioredis_tls.js", secure=True),
    "redis-py-cluster": Job("python_old", "redis_py_cluster.py", secure=True),
    "node-redis": Job("node", "node_redis.js", ("group", "cluster", "proxy")),
    "bullmq": Job("node", "bullmq.js", ("group", "cluster", "proxy")),
    "bee-queue": Job("node", "bee_queue.js", ("group", "proxy")),
    "socket.io": Job("node", "socket_io.js", ("group", "cluster", "proxy")),
    "jedis": Job("java", "JedisJob", ("group", "cluster", "proxy")),
    "lettuce": Job("java", "LettuceJob", ("group", "cluster", "proxy")),
    "redisson": Job("java", "RedissonJob", ("group", "cluster", "proxy")),
    "spring": Job("java", "SpringJob", ("group", "cluster", "proxy")),
    "go-redis": Job("go", "./job", ("group", "cluster", "proxy")),
    "rueidis": Job("go_rueidis", "./job", ("group", "cluster", "proxy")),
    "redis-rs": Job("rust", "target/debug/frameworks", ("group", "cluster", "proxy")),
    "sidekiq": Job("ruby", "sidekiq_job.rb", ("group", "proxy")),
    "rails": Job("ruby_rails", "rails_cache.rb", ("group", "proxy", "spread")),
    "phpredis": Job("php_redis", "phpredis.php", ("group", "proxy")),
    "predis": Job("php_redis", "predis.php", ("group", "proxy")),
    "symfony": Job("php_redis", "symfony.php", ("group", "proxy")),
    "laravel": Job("php_redis", "laravel.php", ("group", "proxy")),
    "laravel-cache": Job("php_redis", "laravel_cache.php", ("group", "proxy", "spread")),
    "memcached": Job("python", "memcached_clients.py", memcached=True),
    "django-memcached": Job("python", "django_memcached.py", memcached=True),
    "php-memcached": Job("php", "memcached.php", memcached=True),
    **{
        f"{name}-keyless": Job(*program, ("group", "cluster", "proxy"), is_keyless=True)
        for name, program in KEYLESS.items()
    },
    **{
        f"workers-{fault}": Job(
            "python", fault, ("drop-in", "peer"), is_application=True, more_languages=("node", "ruby")
        )
        for fault in ("stall", "kill")
    },
    "spring-app": Job("java", "spring", ("cluster",), is_application=True),
    **{name: Job(f"app_{name}", name, ("drop-in", "peer"), is_application=True) for name in APPLICATIONS},
    **{
        f"{name}-app": Job(folder, name, ("drop-in",), is_application=True)
        for name, (folder, _) in STACKS.items()
    },
}


def run(job: Job, place: Path, mode: str, port: int) -> str:
    """How it went, in a word or two; what a job that failed had to say is shown."""
    words = command(job.language, *job.program.split())
    if job.is_keyless:
        words = [sys.executable, "-m", "tests.frameworks.keyless", job.language, *job.program.split()]
    if job.is_application:
        words = private(
            [sys.executable, "-m", "tests.frameworks.applications", job.program, str(place), mode]
        )
    is_full, mode = mode.startswith("full-"), mode.removeprefix("full-")
    environment = {
        **os.environ,
        "REDIS_PORT": str(port),
        "MEMCACHED_PORT": str(port),
        "REDIS_MODE": REDIS_MODES.get(mode, "single"),
        "REDIS_FULL": "yes" if is_full else "no",  # ballast counts in DBSIZE
        "REDIS_PROXY": "yes" if mode in ("proxy", "spread", "drop-in") else "no",
        "REDIS_SPREAD": "yes" if mode in ("proxy", "spread") else "no",  # of database 0 at a proxy
        "REDIS_DATABASE": "1" if mode == "proxy" else "0",  # there any keys go together
        "LANGSMITH_TRACING": "false",
    }
    began_s = time.monotonic()
    with tempfile.TemporaryFile("w+") as said:
        try:
            status = subprocess.run(
                words,
                cwd=INSTALLED.parent if job.is_application or job.is_keyless else place,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=said,
                stderr=subprocess.STDOUT,
                timeout=APPLICATION_LIMIT_S if job.is_application else JOB_LIMIT_S,
                check=False,
            ).returncode
        except subprocess.TimeoutExpired:
            status = -1
        said.seek(0)
        if status == 0:
            if job.is_application:
                print(said.read(), end="")
            return f"{time.monotonic() - began_s:.1f} s"
        print(f"\n--- {job.program} ({mode})\n{said.read()[-6000:]}", flush=True)
    return "TOO LONG" if status == -1 else "FAILED"


def run_jobs(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.frameworks", description=__doc__.splitlines()[0])
    parser.add_argument(
        "--on", action="append", choices=MODES, help="where; without it: everywhere but the peers"
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"which: {', '.join(JOBS)}; without it: all")
    options = parser.parse_args(arguments)
    unknown = set(options.names) - set(JOBS)
    if unknown:
        parser.error(f"no such job: {', '.join(sorted(unknown))}")
    modes = options.on or [mode for mode in MODES if "peer" not in mode]
    jobs = {name: job for name, job in JOBS.items() if not options.names or name in options.names}
    languages = (name for job in jobs.values() for name in (job.language, *job.more_languages))
    places = {name: prepare(name) for name in dict.fromkeys(languages)}
    results = {name: dict.fromkeys(modes, "-") for name in jobs}
    for mode in modes:
        kind = mode.removeprefix("full-")
        needs_server = any(job.runs(kind) and not job.is_application for job in jobs.values())
        with serving(mode) if needs_server else nullcontext(0) as port:
            for name, job in jobs.items():
                place = places[job.language]
                if place is None or not all(places[each] for each in job.more_languages):
                    results[name][mode] = "missing"
                elif kind == "cluster" and job.lacks_cluster_client:
                    results[name][mode] = "no client"
                elif job.runs(kind):
                    if needs_server:
                        empty(mode, port)
                    results[name][mode] = run(job, place, mode, port)
                    print(f"{name} ({mode}): {results[name][mode]}", flush=True)
    print(f"\n{'':<24}" + "".join(f"{mode:<14}" for mode in modes))
    for name, row in results.items():
        print(f"{name:<24}" + "".join(f"{row[mode]:<14}" for mode in modes))
    return any(word in ("FAILED", "TOO LONG") for row in results.values() for word in row.values())


def main(arguments: Sequence[str]) -> int:
    if arguments:
        return hiccups.main(arguments[1:]) if arguments[0] == "hiccups" else run_jobs(arguments)

    status = run_jobs([])
    if obstacle := hiccups.obstacle():
        print(f"\nhiccups: skipped, {obstacle}")
        return status
    print(flush=True)
    return hiccups.main(["--kinds", "long"]) or status


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
