"""Four teams that share a small cache, each with another kind of load."""

import random

import redis

NAMESPACES = (
    "pages PREFIX shop:page: MAXMEMORY 500kb",
    "reports PREFIX report: MAX-TTL 3600",
    "thumbs PREFIX shop:thumb: MAXMEMORY 500kb",
    "jobs PREFIX job: EVICT no MAXMEMORY 50kb",
)
PAGES = 10_000
VALUE = "x" * 200


def share(client: redis.Redis) -> None:
    """Pages do not fit, reports are deleted, thumbs are never read, and jobs are refused."""
    for each in NAMESPACES:
        client.execute_command("NAMESPACE", "SET", *each.split())
    rng = random.Random(1)
    for turn in range(80):
        pages = [f"shop:page:{rng.randrange(PAGES)}" for _ in range(1000)]
        client.mset({key: VALUE for key, value in zip(pages, client.mget(pages), strict=True) if not value})
        client.mset({f"shop:thumb:{turn}-{number}": VALUE for number in range(50)})
        reports = [f"report:{turn}-{number}" for number in range(500)]
        client.mset(dict.fromkeys(reports, "x"))
        client.delete(*reports)
        client.mget(reports)
    with client.pipeline(transaction=False) as batch:
        for number in range(1000):
            batch.set(f"job:{number}", VALUE)
        batch.execute(raise_on_error=False)
