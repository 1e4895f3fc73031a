"""docs/start/tutorial.md and the README's clients, word for word, in a network namespace with their ports."""

import json
import re

import pytest

from client.topology import parse_fields
from tests.machines.machine import ROOT
from tests.support.pages import blocks_of
from tests.support.waiting import wait_until

TUTORIAL = (ROOT / "docs/start/tutorial.md").read_text()


def test_the_tutorial_quotes_the_shop_as_it_is():
    (quote,) = blocks_of(TUTORIAL, "python")
    assert quote in (ROOT / "examples/shop.py").read_text()


@pytest.mark.machines
def test_the_tutorial(station):
    up, shop, fill, console, kill, advise, scale, spread, stop = blocks_of(TUTORIAL, "")
    (station.home / "examples").symlink_to(ROOT / "examples")

    def get(url):
        code = f"import urllib.request as web; print(web.urlopen('{url}').read().decode())"
        return station.run(f'python -c "{code}"', quiet=True).strip()

    def ask(port, words):
        return station.run(f"redis-cli -p {port} {words}", quiet=True)

    def primaries():
        members = json.loads(station.run("grapevine status --json", check=False, quiet=True))["members"]
        return [each["address"].rpartition(":")[2] for each in members if each["role"] == "primary"]

    def wait_for_orders(count):
        wait_until(lambda: get("http://127.0.0.1:8000/") == f"Orders: {count} placed, {count} shipped.")

    assert "redis://127.0.0.1:6379" in station.run(up)
    with station.serving(shop.strip(), "The shop is open"):
        (product,) = re.findall(r"<(http://.*)>", TUTORIAL)
        assert get(product) == get(product)

        shop_percent = int(re.search(r"(\d+)% from the cache", station.run(fill))[1])
        wait_for_orders(200)
        assert parse_fields(ask(6379, "info stats"))["evicted_keys"] != "0"

        url = re.search(r"http://\S+/console", station.run(console))[0]
        assert "Grapevine" in get(url)
        # Only the idle worker reads between two polls.
        state = wait_until(lambda: (seen := json.loads(get(f"{url}/state")))["totals"]["requests_s"] and seen)
        assert 100 * state["totals"]["hit_ratio"] == pytest.approx(shop_percent, abs=3)
        assert state["totals"]["clients"] < 6
        assert [number for number, _ in state["key_counts"]] == [1, 0]

        assert "7000" in station.run(kill)
        wait_for_orders(400)
        wait_until(lambda: ask(7000, "role").startswith("slave"))

        advice = " ".join(station.run(advise).split())
        assert re.search(r"Hits are .*in place of", advice)
        assert "not all keys may be evicted" in advice  # the orders have no expiry

        station.run(scale)
        assert len(primaries()) == 3
        pages = int(ask(6379, "-n 1 dbsize"))
        station.run(spread)
        wait_for_orders(600)
        assert int(ask(6379, "-n 1 dbsize")) > 2.5 * pages
    assert [log for log in station.home.rglob("node.log") if "Traceback" in log.read_text()] == []
    station.run(stop)


@pytest.mark.machines
def test_the_clients_of_the_readme(station):
    readme = (ROOT / "README.md").read_text()
    (cluster_client,) = blocks_of(readme, "python")
    proxy_client, drop_in_client = (
        f"from redis import Redis\ncache = {client}\ncache.set('a', 'hello')\nprint(cache.get('a'))\n"
        for client in re.findall(r"`(Redis\(.*?\))`", readme)
    )

    def run(code):
        return station.run(f"python - <<'END'\n{code}END")

    with station.serving("grapevine up --dir three", "grapevine console"):
        assert run(cluster_client).endswith("b'hello'\n")
        assert run(proxy_client).endswith("b'hello'\n")
    with station.serving("grapevine up --drop-in --dir one", "grapevine console"):
        assert run(drop_in_client).endswith("b'hello'\n")
