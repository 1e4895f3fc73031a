"""The one list of steps, from which `make release-check` and `make suite NAME=nightly` each take theirs."""

import zlib
from dataclasses import replace

from chaos.lifecycle.events import OPERATIONS, WALKS
from tests.frameworks.servers import MODES
from tests.nightly.steps import (
    ALL_TESTS,
    FAILED_SEEDS,
    GRAPEVINE,
    LAST_RELEASE,
    ON_REQUEST,
    ROOT,
    SUITES,
    Command,
    Part,
    Pytest,
    Run,
    Step,
    make,
    only,
    suite,
)

RELEASE_SEED = 1
TIMED = "alone or failure_detection"
IN_THE_GATE = Pytest("gate", "test", f"gate or not (extended or long or {TIMED})")  # what .ci/run runs

_DOCUMENTS_AND_CI = ("docs", "*.md", ".ci", ".github")
# Tests run the commands of these pages word for word.
_RECIPES = ("README.md", "docs/start", "docs/operate", "docs/reference/drop-in.md")

# The folders whose change makes a part outside the core due.
_DATA = ("node/engine", "node/commands", "node/replication", "node/persistence")
_SERVING = ("router", "node/commands", "node/cluster", "node/engine/proxy")
_OPERATING = ("deploy/local", "deploy/operations", "deploy/backups", "node/slots", "node/backups")
_MACHINES = ("deploy/machines", "deploy/apply", "deploy/*.service", "chaos/places")
_IMAGE = ("deploy/Containerfile", "deploy/entrypoint.sh", "deploy/packaging/image.sh", ".dockerignore")
_PODS = ("deploy/kubernetes", "deploy/helm", "manage/kubernetes", "chaos/places", *_IMAGE)
_PACKAGE = ("deploy/packaging", "MANIFEST.in", "grapevine.py", "pytest_grapevine.py", "pyproject.toml")
_BUILD = ("engine_build", "setup.py", "constraints.txt", "Makefile", SUITES, "deploy/prepare.sh", *_PACKAGE)
_CLUSTER = ("node", "router", "gossip", "foundation", "client", "deploy/commands", *_OPERATING)

# pytest finds these files only by their names.
_API_SEQUENCES = "tests/manage/sequences/long_runs.py"
_ENABLE_CLUSTER = "tests/cluster/walk_enable_cluster.py"


def release_parts() -> list[Part]:
    """Every test, with fixed seeds and those that have ever failed."""
    return only(_parts(RELEASE_SEED), lambda step: Run.RELEASE in step.runs)


def nightly_parts(seed: int) -> list[Part]:
    """The steps that can find something new in unchanged code."""
    return only(_parts(seed), lambda step: Run.NIGHTLY in step.runs)


def _parts(seed: int) -> list[Part]:
    return [
        _part("reach", 1, _reach()),
        _part("gate", 15, Command("gate", ".ci/run", reads=_DOCUMENTS_AND_CI, tests=ALL_TESTS)),
        _failed_seeds(),
        *_tests_beyond_the_gate(),
        *_random_runs(seed),
        _part(
            "partitions", 15, Pytest("partitions", suite("partitions"), "partitions", ("tests/partitions",))
        ),
        # The core ends here.
        *_long_tests(),
        *_due_with(_DATA, _growth(seed)),
        *_surroundings(),
        *_due_with(_SERVING, *_frameworks()),
        *_other_systems(),
        *_due_with(_PODS, *_kubernetes()),
        *_due_with(_OPERATING, *_interruptions(seed)),
        _searching_tests(seed),  # last, because it takes the remaining time
    ]


def _part(name: str, minutes: int, *steps: Step) -> Part:
    return Part(name, minutes, [steps])


def _due_with(folders: tuple[str, ...], *parts: Part) -> list[Part]:
    """These parts outside the core: only a change in `folders`, or in their own tests, makes them due."""
    return [
        replace(part, lanes=[[replace(step, folders=folders) for step in lane] for lane in part.lanes])
        for part in parts
    ]


def _shares(step: Pytest, count: int, minutes: int) -> list[Part]:
    """`count` parts of `minutes` each, which share the step's files."""
    steps = [replace(step, name=f"{step.name}-{at}", share=f"{at}/{count}") for at in range(1, count + 1)]
    return [_part(each.name, minutes, each) for each in steps]


def _reach() -> Command:
    """Only `make suite NAME=console` installs what every test file imports."""
    markers = " or ".join(["slow", "not slow", *ON_REQUEST])
    files = f"python_files=test_*.py {_API_SEQUENCES} {_ENABLE_CLUSTER}"
    options = ["--collect-only", "-qq", "--strict-skips", "-p", "tests.nightly.reach", "-o", files]
    return Command("reach", make(suite("console"), *options, "-m", markers, "tests"), tests=ALL_TESTS)


def _failed_seeds() -> Part:
    lines = dict.fromkeys(map(str.strip, (ROOT / FAILED_SEEDS).read_text().splitlines()))
    steps = [
        Command(f"seed-{zlib.crc32(line.encode()):08x}", line, tests=ALL_TESTS if "tests/" in line else ())
        for line in lines
        if line and not line.startswith("#")
    ]

    waiting = [step for step in steps if "lifecycle" in step.line]
    return Part("failed-seeds", 20, [waiting, [step for step in steps if step not in waiting]])


def _tests_beyond_the_gate() -> list[Part]:
    return [
        _part("extended", 20, Pytest("extended", "long", f"extended and not (gate or long or {TIMED})")),
        _part("timed", 20, Pytest("timed-plain", "long", TIMED, keyword="not bench")),
        _part(
            "sanitizers",
            20,
            Pytest("engine-sanitized", "sanitize", "not oracle", ("tests/node/engine", "tests/fuzz")),
            Pytest("timed-sanitized", "sanitize", "alone", ("tests/node/commands",)),
        ),
    ]


def _long_tests() -> list[Part]:
    """A step for each folder of tests, which follows the folders that it tests."""

    def room(name: str, folders: tuple[str, ...], *paths: str) -> Pytest:
        markers = f"long and not ({TIMED})"
        return Pytest(f"long-{name}", "long", markers, paths or (f"tests/{name}",), folders=folders)

    rest = ("console", "engine_build", "examples", "frameworks", "kubernetes", "test_packages.py")
    bench = replace(room("bench", ("bench", *_CLUSTER)), markers=f"long or {TIMED}")

    cuts = "tests/cluster/test_group_in_a_cut.py"
    line = f"GRAPEVINE_OWN_KERNEL=1 {make('long', '-q', '--strict-skips', cuts)}"
    own_kernel = Command("own-kernel", line, folders=(*_CLUSTER, "chaos"), reads=(cuts,))

    return [
        *_shares(replace(room("cluster", _CLUSTER), name="long"), count=3, minutes=20),
        _part(
            "long-4",
            15,
            room("node", ("node",), "tests/node", "tests/kernels"),
            room("router", _SERVING),
            room("gossip", ("gossip", "foundation"), "tests/gossip", "tests/foundation"),
        ),
        _part(
            "long-5",
            20,
            room("deploy", ("deploy", "client")),
            room("chaos", ("chaos", "gossip", "foundation")),
            room("manage", ("manage",)),
            room("rest", ("console", "examples", *_PODS, *_BUILD), *(f"tests/{each}" for each in rest)),
        ),
        _part("long-6", 20, bench, own_kernel),
    ]


def _growth(seed: int) -> Part:
    things = ("keys,blocked,watching", "keys-elsewhere,subscribed,databases", "idle,tracking", "shards")
    sweep = f".venv/bin/python -m tests.nightly.growth --seed {seed}"
    growth = [
        Command(
            f"growth-{each.partition(',')[0]}", f"{sweep} --things {each}", reads=("tests/nightly/growth.py",)
        )
        for each in things
    ]
    return _part("growth", 20, *growth)


def _random_runs(seed: int) -> list[Part]:
    lifecycle = f"{GRAPEVINE} chaos lifecycle --seed {seed} --shrink-minutes 0"
    scripts = [Command(who, f"{lifecycle} --{who} --minutes 5", Run.BOTH) for who in ("owner", "operator")]

    return [
        # The lifecycle test mostly waits, and has ports of its own.
        Part("random", 20, [_lifecycle_runs(seed), _searches_on_one_core(seed)]),
        Part("scripts", 6, [[step] for step in scripts]),
    ]


def _lifecycle_runs(seed: int) -> list[Step]:
    # A seed's parity chooses the durability mode, so each run has both.
    every_event = f"--seed {seed} --shrink-minutes 0 --restarts 8 --set debug-compaction=1000"
    short = f"{GRAPEVINE} chaos lifecycle --seed {seed + 1} --shrink-minutes 0 --restarts 0"
    compressed = "--set debug-compression=yes --events failover,restart-snapshot,scale-out"
    return [
        Command("lifecycle", make(suite("lifecycle"), *every_event.split()), Run.BOTH),
        Command("lifecycle-halts", f"{short} --set debug-halts=1 --events long-request:1", Run.BOTH),
        Command("lifecycle-compressed", f"{short} {compressed}", Run.BOTH),
    ]


def _searches_on_one_core(seed: int) -> list[Step]:
    def mutants(name: str, choice: str) -> Command:
        """It lists the survivors in the log, and fails only if mutmut does."""
        line = make(suite("mutants"), f"--seed={seed}", choice, "--seconds=90")
        return Command(name, line, Run.NIGHTLY, is_repeatable=False)

    simulator = f"{GRAPEVINE} chaos sim --seed {seed} --scenario"
    oracle = f"sh deploy/sanitize.sh python -m tests.support.collections_oracle --sequences 2 --seed {seed}"
    return [
        Command("swarm", f"{simulator} swarm --count 30 --safety-ms 10000", Run.BOTH),
        Command("swarm-hiccups", f"{simulator} swarm-hiccups --count 50 --safety-ms 15000", Run.BOTH),
        Pytest("fuzz", "sanitize", "seeded", ("tests/fuzz",), Run.NIGHTLY, seed),
        Command(
            "sequences-halts",
            f"GRAPEVINE_DEBUG_HALTS=1 GRAPEVINE_DEBUG_TIERING=1 {oracle}",
            Run.BOTH,
            reads=("tests/support",),
        ),
        Command(
            "sequences-compressed",
            f"GRAPEVINE_DEBUG_COMPRESSION=1 {oracle}",
            Run.BOTH,
            reads=("tests/support",),
        ),
        mutants("mutants-changed", f"--since={LAST_RELEASE}"),
        mutants("mutants-sample", "--sample=10"),
    ]


def _surroundings() -> list[Part]:
    # These two files set up several machines for each test, so each takes as long as all others.
    keywords = ("test_applications.py", "test_page.py", "not (test_applications.py or test_page.py)")
    machines = [
        Pytest(f"machines-{at}", "machines", "machines", ("tests/machines",), keyword=keyword, reads=_RECIPES)
        for at, keyword in enumerate(keywords, 1)
    ]
    console = _part("console", 10, Pytest("console", suite("console"), "browser", ("tests/console",)))
    clients = _part(
        "clients",
        20,
        Pytest("postgresql", "long", "postgresql", ("tests/examples",)),
        Pytest("aws-clients", suite("awsclients"), "aws_clients", ("tests/manage/clients",)),
        Pytest("api-sequences", suite("sequences"), "", (_API_SEQUENCES,)),
    )

    return [
        *_due_with(_MACHINES, *(_part(step.name, 20, step) for step in machines)),
        *_due_with(("console",), console),
        *_due_with(("manage", "examples"), clients),
    ]


def _frameworks() -> list[Part]:
    jobs = [
        Command(f"frameworks-{mode}", make("frameworks", "--on", mode), reads=("tests/frameworks",))
        for mode in MODES
        if "peer" not in mode
    ]
    hiccups = [
        Command(
            f"hiccups-{group}",
            make("frameworks", "hiccups", "--kinds", group),
            reads=("tests/frameworks", "chaos/hiccups"),
        )
        for group in ("short", "outages", "long", "machines")
    ]
    groups = [jobs[0::3], jobs[1::3], jobs[2::3], hiccups[:2], hiccups[2:]]
    return [_part(f"frameworks-{at}", 20, *steps) for at, steps in enumerate(groups, 1)]


def _other_systems() -> list[Part]:
    """Each may have to compile the engine."""
    readme = ("tests/systems/test_readme.py",)
    pages = ("README.md", "docs/start/install.md")
    debians = [
        _part(name, 20, Pytest(name, "systems", "systems", readme, keyword=name, reads=pages))
        for name in ("debian-12", "debian-13")
    ]
    arm64 = Pytest("arm64", "arm64", "systems", ("tests/systems/test_arm64.py",))
    image = Pytest("image", "kubernetes", "kubernetes", ("tests/kubernetes/test_image.py",), reads=_RECIPES)
    peers = Command("peer-versions", make(suite("peerversions")), reads=("tests/peer_versions.py",))
    lowest = Command("lowest", make(suite("lowest")), reads=("tests/lowest_versions.py",))
    wheel = Command("wheel-check", make(suite("wheel-check")), reads=("tests/wheel_check.py",))

    return [
        *_due_with(_BUILD, *debians, _part("python", 20, lowest, wheel)),
        *_due_with(_DATA, _part("arm64", 20, arm64), _part("peer-versions", 20, peers)),
        *_due_with(_PODS, _part("image", 20, image)),
    ]


def _kubernetes() -> list[Part]:
    whole = Pytest("kubernetes", "kubernetes", "kubernetes", ("tests/kubernetes", "tests/manage"))
    others = replace(whole, keyword="not (test_image.py or test_routines.py)", reads=_RECIPES)
    # A step resumes only by whole files, so each layout is a step.
    routines = [
        replace(whole, name=f"routines-{at}", paths=("tests/kubernetes/test_routines.py",), keyword=layout)
        for at, layout in enumerate(("drop_in", "one_zone", "three_zones", "group"), 1)
    ]
    return [
        *_shares(others, count=4, minutes=20),
        *(_part(step.name, 25, step) for step in routines),
    ]


def _interruptions(seed: int) -> list[Part]:
    """`make suite NAME=interruptions`, with a part for each operation and a step for each fault."""
    lifecycle = f"{GRAPEVINE} chaos lifecycle --seed {seed} --shrink-minutes 0 --events"
    groups: dict[str, list[Step]] = {operation: [] for operation in OPERATIONS}
    for at, walk in enumerate(WALKS):
        operation, fault = walk.split("/")
        step = Command(f"walk-{operation}-{fault}", f"{lifecycle} {walk}:{at}", reads=("chaos/lifecycle",))
        groups[operation].append(step)

    patient = ("-n0", "-o", "faulthandler_timeout=3600")
    groups["enable-cluster"] = [
        Pytest("walk-enable-cluster", "long", "", (_ENABLE_CLUSTER,), options=patient)
    ]
    return [_part(f"interruptions-{at}", 20, *steps) for at, steps in enumerate(groups.values(), 1)]


def _searching_tests(seed: int) -> Part:
    calm = "not (long or alone or gate or seeded)"
    return _part(
        "search",
        30,
        Pytest("seeded", "long", "seeded and not long", runs=Run.NIGHTLY, seed=seed),
        Pytest("seeded-long", "long", "seeded and long", runs=Run.NIGHTLY, seed=seed, time_share=0.7),
        Pytest(
            "jitter", suite("jitter"), calm, runs=Run.NIGHTLY, seed=seed, time_share=1, is_repeatable=False
        ),
    )
