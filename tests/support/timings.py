"""The timings of test clusters. Every helper that starts a member or a router adds `settings()`.

With the product's defaults, a process that waits a second for a core loses its lease and is declared dead. A
test gets timings that a busy machine cannot outlast, unless it is marked `failure_detection`. A killed
primary is still replaced at once, because the kernel reports its end.
"""

PATIENT = (
    *("lease-ms=8000", "probe-interval-ms=1000", "probe-timeout-ms=500"),
    "write-quorum-timeout-ms=5000",
)

is_patient = False  # tests/conftest.py sets it for each test; scripts measure with the defaults


def settings() -> tuple[str, ...]:
    """As `name=value`. Put them before a test's own settings, so that those override them."""
    return PATIENT if is_patient else ()


def options() -> list[str]:
    """The same for a command line."""
    return [word for setting in settings() for word in ("--set", setting)]
