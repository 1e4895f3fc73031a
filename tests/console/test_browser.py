"""The page in Debian's Chromium: `make suite NAME=console`.

It takes the manual's pictures, in build/console. After a change of the page, copy them to docs/console.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from redis.cluster import RedisCluster

from client.ports import free_ports
from client.units import percent
from tests.cluster.access import PASSWORD
from tests.cluster.local import HERE, LocalCluster, running_cluster
from tests.manage.local import KEY, SECRET, LocalManager, running_manager
from tests.support.teams import share
from tests.support.tiering import fill, is_cold
from tests.support.waiting import wait_until

webdriver = pytest.importorskip("selenium.webdriver", reason="make suite NAME=console installs it")

pytestmark = [pytest.mark.slow, pytest.mark.browser]

SCREENSHOTS = HERE / "build" / "console"
HOSTILE = "<img src=x onerror=document.title='taken'>\u202e\x1b[31m"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    port = free_ports(7)[0]
    settings = (
        f"http-port={port}",
        "maxmemory=200mb",
        "slowlog-log-slower-than=500",
    )
    place = tmp_path_factory.mktemp("cluster")
    with running_cluster(place, settings=settings, zones=("a", "b", "c"), secured=False) as cluster:
        cluster.http_port = port + 6  # the router's
        yield cluster


def fill_shop(client: RedisCluster) -> None:
    """A key of each kind."""
    cart = {"items": [{"name": "tea", "price": 4}, {"name": "pot", "price": 30}], "paid": False}
    for number in range(14):
        key = f"session:{(number + 3) * 2_654_435_761 % 16**8:08x}"
        fields = {"user": 1_041 + number, "locale": "en-GB", "plan": "team", "last_page": "/checkout/address"}
        client.hset(key, mapping=fields | {"cart": json.dumps(cart["items"]), "nonce": b"\x9f\x03\xe1k\x00"})
        client.expire(key, 1_800 + 400 * number)
        client.hset(f"item:{number}", mapping={"brand": "acme", "price": 5 * number})
        client.xadd("orders", {"item": number, "count": 2})
    client.xgroup_create("orders", "billing", "0")
    client.xreadgroup("billing", "worker-1", {"orders": ">"}, 3)
    client.zadd("scores", {f"player{number}": number for number in range(120)})
    client.set("order:text", '{"id":12345678901234567890,"tags":[]}')
    client.execute_command("JSON.SET", "order:json", "$", json.dumps(cart))
    client.hset(b"\xff\x00" + HOSTILE.encode(), HOSTILE, HOSTILE)
    schema = "FT.CREATE items PREFIX 1 item: SCHEMA brand TAG price NUMERIC"
    client.execute_command(*schema.split(), target_nodes=client.get_default_node())


@pytest.fixture(scope="module")
def load(cluster: LocalCluster) -> Iterator[None]:
    """Somebody who uses it, so that there is something to see."""
    ready, done = threading.Event(), threading.Event()

    def work() -> None:
        with cluster.client() as client:
            client.set(f"{HOSTILE}:1", HOSTILE)
            for number in range(3_000):
                client.set(f"{('user', 'page', 'cart')[number % 3]}:{number}", "x" * (number % 700))
            client.set("page:front", "x" * 200_000)
            fill_shop(client)
            ready.set()
            while not done.wait(0.002):
                for number in range(20):
                    client.get(f"user:{number * 3 % 4_000}")
                client.get("page:front")

    thread = threading.Thread(target=work)
    thread.start()
    assert ready.wait(60)
    yield
    done.set()
    thread.join()


@pytest.fixture
def browser() -> Iterator[webdriver.Chrome]:
    if not (shutil.which("chromium") and shutil.which("chromedriver")):
        pytest.skip("apt-get install chromium chromium-driver")
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for word in (
        "--headless=new",
        "--no-sandbox",
        "--disable-gpu",
        "--disable-dev-shm-usage",
        "--hide-scrollbars",
        "--disable-background-networking",
        "--disable-component-update",
    ):
        options.add_argument(word)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    service = webdriver.ChromeService(executable_path=shutil.which("chromedriver"))
    driver = webdriver.Chrome(options=options, service=service)
    try:
        yield driver
        errors = [each["message"] for each in driver.get_log("browser") if each["level"] == "SEVERE"]
        assert [each for each in errors if "status of 40" not in each] == []
    finally:
        driver.quit()


class BrowserPage:
    """The open page, as a person uses it."""

    def __init__(self, browser: webdriver.Chrome, url: str) -> None:
        self.browser = browser
        browser.get(url)
        self.wait("#main:not([hidden])")

    def find(self, selector: str) -> list:
        return self.browser.find_elements("css selector", selector)

    def text(self, selector: str) -> str:
        return "\n".join(self.browser.execute_script(
            "return [...document.querySelectorAll(arguments[0])].map((each) => each.innerText)", selector
        ))  # fmt: skip

    def wait(self, selector: str, text: str = "") -> None:
        wait_until(lambda: text in self.text(selector) and self.find(selector), f"{text!r} in {selector}",
                   describe=lambda: self.text("body"))  # fmt: skip

    def press(self, *selectors: str) -> None:
        """No reply arrives between the clicks."""
        self.browser.execute_script(
            "for (const each of arguments) document.querySelector(each).click()", *selectors
        )

    def confirm(self, text: str) -> None:
        self.wait("#ask[open] p", text)
        self.press("#ask .sure")

    def go(self, address: str) -> None:
        self.browser.execute_script("location.hash = arguments[0]", address)
        self.wait(f"[data-view={address.partition('?')[0]}]:not([hidden])")

    def keys(self, *keys: str) -> None:
        """Types into whatever has the focus."""
        webdriver.ActionChains(self.browser).send_keys(*keys).perform()

    def tab_to(self, selector: str) -> None:
        for _ in range(80):
            if self.browser.execute_script("return document.activeElement.matches(arguments[0])", selector):
                return
            self.keys(webdriver.Keys.TAB)
        pytest.fail(f"the Tab key does not reach {selector}")

    def type(self, text: str) -> None:
        (line,) = self.find("#line")
        line.clear()
        line.send_keys(text)

    def fill(self, **values: str) -> None:
        """Fields of the dialog."""
        for name, value in values.items():
            (field,) = self.find(f"#fields [name={name}]")
            if field.tag_name == "input":
                field.clear()
            field.send_keys(value)

    def colours(self, scheme: str) -> None:
        wanted = [{"name": "prefers-color-scheme", "value": scheme}]
        self.browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": wanted})

    def resize(self, width: int, height: int) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        self.browser.execute_async_script("requestAnimationFrame(() => requestAnimationFrame(arguments[0]))")
        wide = self.browser.execute_script("return document.documentElement.scrollWidth")
        assert wide <= width, f"{self.browser.current_url} is {wide} wide"

    def screenshot(self, name: str, width: int, height: int) -> None:
        self.resize(width, height)
        self.browser.save_screenshot(picture_path(name))


def picture_path(name: str) -> str:
    SCREENSHOTS.mkdir(parents=True, exist_ok=True)
    return str(SCREENSHOTS / f"{name}.png")


def log_in(browser: webdriver.Chrome, url: str, user: str, password: str) -> BrowserPage:
    browser.get(url)
    wait_until(lambda: browser.find_element("id", "login").is_displayed(), "the form")
    for name, text in (("user", user), ("password", f"{password}\n")):
        browser.find_element("css selector", f"#login [name={name}]").send_keys(text)
    wait_until(lambda: browser.find_element("id", "main").is_displayed(), "the login is accepted")
    return BrowserPage(browser, url)


@pytest.fixture
def page(cluster: LocalCluster, load: None, browser: webdriver.Chrome) -> BrowserPage:
    return BrowserPage(browser, f"http://127.0.0.1:{cluster.http_port}/console")


def test_an_operator_sees_a_healthy_cluster(cluster: LocalCluster, page: BrowserPage) -> None:
    page.wait("#health h1", "Healthy: 3 shards, 6 nodes")
    assert page.text("#map code").splitlines().count(f"127.0.0.1:{cluster.port}") == 1
    page.wait("#numbers", "%")
    wait_until(lambda: page.browser.execute_script("return past?.times.length > 3"), "lines", within_s=60)
    page.colours("light")
    page.screenshot("light", 1180, 760)
    page.colours("dark")
    page.screenshot("dark", 1180, 760)
    page.screenshot("phone", 390, 844)


UNREADABLE = """
    const linear = (part) => part <= 10 ? part / 3294 : ((part / 255 + 0.055) / 1.055) ** 2.4;
    const light = ([r, g, b]) => 0.2126 * linear(r) + 0.7152 * linear(g) + 0.0722 * linear(b);
    const numbers = (text) => text.match(/[\\d.]+/g).map(Number);
    const behind = (each) => {
      for (; each; each = each.parentElement) {
        const found = numbers(getComputedStyle(each).backgroundColor);
        if (found.length === 3 || found[3] === 1) return found;
      }
      return [255, 255, 255];
    };
    const hasText = (each) => [...each.childNodes].some((child) => child.nodeType === 3 && child.data.trim());
    const shown = [...document.querySelectorAll("body :not(option, noscript)")].filter(
      (each) => each.checkVisibility() && hasText(each));
    return shown.map((each) => {
      const [a, b] = [light(numbers(getComputedStyle(each).color)), light(behind(each))];
      return [(Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05), each.outerHTML.slice(0, 120)];
    }).filter(([contrast]) => contrast < 4.5);
"""


VIEWS = {
    "overview": ("#map .slots", "0-5460"),
    "history": ("#charts", "p99"),
    "keys?pattern=session:*": ("#found", "hash"),
    "keys?pattern=session:*&key=session:daa66d13": ("#key", "/checkout/address"),
    "keys?key=orders": ("#key", "worker-1: 3 pending"),
    "keys?key=scores": ("#key", "player49"),
    "keys?key=order:json": ("#key", "false"),
    "keys?key=order:text": ("#key", '"id": 12345678901234567890'),
    "keys?key=page:front": ("#key", "bytes 0 to 16,383"),
    "memory": ("#memory-form", "Analyse"),
    "search?index=items&query=@price:[50 60]": ("#hits", "3 matches"),
    "command": ("#typed", "Run"),
    "slow": ("#slow-list", ""),
    "failovers": ("#failover-list", ""),
    "clients": ("#clients", "redis-py"),
    "namespaces": ("#namespace-list", "No namespaces"),
    "audit": ("#audit-list", ""),
    "users": ("#users", "any password"),
    "backups": ("#backups", "No backups"),
    "parameters": ("#parameters", "maxmemory-policy"),
}


@pytest.mark.parametrize(("scheme", "width"), [("light", 1180), ("dark", 1180), ("light", 390)])
def test_every_view_fits_and_can_be_read(page: BrowserPage, scheme: str, width: int, tmp_path: Path) -> None:
    """WCAG's contrast of 4.5 for all that is shown. The pictures stay in `tmp_path`, to be looked at."""
    page.colours(scheme)
    page.resize(width, 844)
    links = page.find("nav a")
    assert {each.get_property("hash")[1:] for each in links} == {each.partition("?")[0] for each in VIEWS}
    assert all(each.rect["x"] + each.rect["width"] <= width for each in links)
    for number, (address, shown) in enumerate(VIEWS.items()):
        page.go(address)
        page.wait(*shown)
        wait_until(lambda: not page.find("[aria-busy]"), "all has loaded")
        page.resize(width, 844)
        page.browser.save_screenshot(str(tmp_path / f"{number:02}.png"))
        assert page.browser.execute_script(UNREADABLE) == [], address
    loaded = page.browser.execute_script("return performance.getEntriesByType('resource').map((e) => e.name)")
    assert {each.split("/")[2] for each in loaded} == {page.browser.current_url.split("/")[2]}


OUT_OF_REACH = """
    const dialog = document.querySelector("#ask");
    const inside = (box) => box.left >= 0 && box.right <= arguments[0];
    const parts = [dialog, ...dialog.querySelectorAll("p, input, select, textarea, button")];
    const pressable = (button) => {
      const box = button.getBoundingClientRect();
      const onTop = document.elementFromPoint(box.right - 4, box.bottom - 4);
      return box.bottom <= arguments[1] && onTop === button;
    };
    return [
      ...parts.filter((each) => !inside(each.getBoundingClientRect())),
      ...[dialog].filter((each) => each.scrollWidth > each.clientWidth),
      ...[...dialog.querySelectorAll("button")].filter((each) => !pressable(each)),
    ].map((each) => each.outerHTML.slice(0, 80));
"""


@pytest.mark.parametrize(("width", "height"), [(390, 844), (320, 480)])
def test_every_dialog_fits_a_phone(
    cluster: LocalCluster, page: BrowserPage, tmp_path: Path, width: int, height: int
) -> None:
    """The pictures stay in `tmp_path`, to be looked at."""
    name = "long" * 40
    with cluster.client() as client:
        client.set(name, "x" * 2_000)
    page.resize(width, height)

    def check(text: str) -> None:
        page.wait("#ask[open] p", text)
        page.browser.save_screenshot(str(tmp_path / f"{len(list(tmp_path.iterdir())):02}.png"))
        assert page.browser.execute_script(OUT_OF_REACH, width, height) == [], text

    page.go(f"keys?key={name}")
    page.wait("[data-key=edit]")
    page.press("[data-key=edit]")
    check("any byte")
    page.keys(webdriver.Keys.CONTROL, webdriver.Keys.END, webdriver.Keys.NULL, "!")
    page.find("#ask .sure")[0].click()
    check("x!")

    for address, button, text in (
        (f"keys?key={name}", "[data-key=expire]", "Set when"),
        (f"keys?key={name}", "[data-key=delete]", "deleted permanently"),
        ("keys?pattern=long*", "[data-key='delete matching']", "such as"),
        ("overview", "[data-key=scale]", "Shards add"),
        ("overview", "[data-key^=take]", "becomes the primary"),
        ("namespaces", "#make-namespace", "A namespace counts"),
        ("backups", "#back-up", "pause writes"),
        ("parameters", "#parameters button", ""),
    ):
        page.press("#ask button")
        page.go(address)
        page.wait(button)
        page.press(button)
        check(text)


def test_a_session_is_found_changed_and_deleted_with_the_keyboard(
    cluster: LocalCluster, page: BrowserPage
) -> None:
    enter = webdriver.Keys.ENTER

    def answer(text: str) -> None:
        page.wait("#ask[open] p", text)
        page.tab_to("#ask .sure")
        page.keys(enter)

    with cluster.client() as client:
        client.hset("visit:1", "plan", "free")
        page.wait("#health h1", "Healthy")
        page.tab_to("nav [href='#keys']")
        page.keys(enter)
        page.wait("#found a")
        page.tab_to("#keys-form [name=pattern]")
        page.keys("visit:*", enter)
        page.wait("#found", "visit:1")
        page.tab_to("#found a")
        page.keys(enter)
        page.wait("#key", "no TTL")
        page.tab_to("[data-key='edit plan']")
        page.keys(enter)
        page.wait("#ask[open] textarea")
        page.keys(webdriver.Keys.END, enter, "\\xff")
        answer("any byte")
        answer("changes from")
        page.wait("#key", "free\n\\xff")
        assert client.hget("visit:1", "plan") == b"free\n\xff"
        assert page.browser.switch_to.active_element.get_attribute("data-key") == "edit plan"
        page.tab_to("[data-key=expire]")
        page.keys(enter)
        page.wait("#ask[open] input")
        page.keys("600", enter)
        answer("is deleted in 600 seconds")
        page.wait("#key", "expires in 10 min")
        page.tab_to("[data-key=delete]")
        page.keys(enter)
        page.wait("#ask[open] p", "deleted permanently")
        page.keys(webdriver.Keys.ESCAPE)
        assert client.exists("visit:1")
        page.keys(enter)
        answer("deleted permanently")
        page.wait("#found", "No key")
        assert not client.exists("visit:1")


def test_a_view_survives_a_reload_and_pages_turn_both_ways(page: BrowserPage) -> None:
    page.go("keys?key=scores")
    page.browser.refresh()
    page.wait("#key", "120 members")
    for button, text in (("next", "player50"), ("next", "player119"), ("previous", "player50")):
        page.press(f"[data-key='items {button}']")
        page.wait("#key", text)
    page.go("keys?key=order:json")
    page.wait("#key summary", "items")
    page.press("#key summary")
    page.wait("#key details details")
    page.press("#key details details summary")
    page.wait("#key", '"tea"')
    page.browser.back()
    page.wait("#key", "120 members")
    page.go("keys?pattern=session:*&key=session:daa66d13")
    page.wait("#key", "/checkout/address")
    page.wait("#found .open")
    page.colours("light")
    page.screenshot("keys", 1180, 640)


def test_the_map_marks_unserved_slots(page: BrowserPage) -> None:
    page.wait("#map .slots", "0-5460")
    assert page.find(".unserved") == []
    drawn = page.browser.execute_script("""
        const members = structuredClone(state.members);
        const owner = members.find((each) => each.slots.startsWith("0-"));
        owner.slots = "0-2000 2002-5460";
        owner.part /= 2;
        const last = members.find((each) => each.slots.endsWith("16383"));
        last.slots = last.slots.replace("16383", "15000");
        document.body.append(make("div", { id: "drawn" }, map({ members, slots: true, shape: "" })));
        const unserved = [...document.querySelectorAll("#drawn .unserved")];
        return unserved.map((each) => [each.title, each.offsetWidth > 3]);
    """)
    assert drawn == [["slots 2001: not served", True], ["slots 15001-16383: not served", True]]


def test_a_planned_failover_takes_two_clicks(page: BrowserPage) -> None:
    page.wait("#health h1", "Healthy")
    taker = page.browser.execute_script(
        "return document.querySelector('[data-key^=take]').closest('.member').querySelector('code').innerText"
    )
    page.press("[data-key^=take]")
    page.wait("#ask p", f"{taker} becomes the primary")
    page.press("#ask .sure")
    page.wait("#failover-list", f"{taker} took over")
    page.wait("#health h1", "Healthy")


def test_a_failover_appears_with_its_timeline(cluster: LocalCluster, page: BrowserPage) -> None:
    primary = page.text("#map .member code").split()[0]
    os.kill(cluster.pid(int(primary.rpartition(":")[2])), signal.SIGKILL)
    page.wait("#failover-list .phases", "first lease")
    page.wait("#failover-list", f"took over from {primary}")
    assert page.text("#failover-list b").startswith("Shard 1: ")
    page.wait("#health h1", "Healthy")
    page.colours("light")
    page.go("failovers")
    (story,) = page.find("#failover-list")
    story.screenshot(picture_path("failovers"))


def test_keys_and_values_cannot_inject_html(page: BrowserPage) -> None:
    page.go("memory")
    page.press("#look-at-keys")
    page.wait("#key-lists", "page:front")
    page.wait("#key-lists", "keys of database 0 scanned")
    page.resize(390, 844)
    page.resize(1180, 844)
    page.press("[data-key='prefix cart:']")
    page.wait("#found", "cart:")
    page.go("keys?pattern=*img*&type=hash")
    page.wait("#found", "\\xff\\x00<img src=x")
    page.press("#found a")
    page.wait("#key td", "'taken'>\\xe2\\x80\\xae\\x1b[31m")
    page.go("command")
    page.type(f"get '{HOSTILE[:20]}'")
    page.press("#typed button")
    page.wait("#replies", "(nil)")
    page.type("scan 0 match *img* count 10000")
    for place in page.find("#where option"):
        place.click()
        page.press("#typed button")
    page.wait("#replies", "onerror=document.title='taken'")
    assert "taken" not in page.browser.title
    assert page.find("main img") == []


def test_destructive_commands_need_confirmation(cluster: LocalCluster, page: BrowserPage) -> None:
    with cluster.client() as client:
        client.set("precious", "1")
        page.go("command")
        page.type("de")
        page.wait("#matches", "DEL <key>")
        page.type("del precious")
        page.press("#typed button")
        page.wait("#ask p", "deletes")
        page.press("#ask button")
        assert client.get("precious") == b"1"
        page.press("#typed button")
        page.wait("#ask p", "deletes")
        page.press("#ask .sure")
        page.wait("#replies", "(integer) 1")
        assert client.get("precious") is None


def test_a_confirmation_runs_only_the_action_that_it_shows(cluster: LocalCluster, page: BrowserPage) -> None:
    def settle() -> None:
        wait_until(lambda: not page.find("#jobs [role=status]"), "all replies have arrived")

    with cluster.client() as client:
        client.hset("kept", mapping={"a": 1, "b": 2})
        page.go("keys?key=kept")
        page.wait("#key", "2 fields")
        page.press("[data-key=delete]", "[data-key='remove a']")
        settle()
        page.confirm("Field a of kept")
        page.wait("#key", "1 field")

        page.press("[data-key=delete]", "[data-key=expire]")
        settle()
        page.fill(seconds="600")
        page.confirm("Set when kept expires")
        page.wait("#ask[open] p", "in 600 seconds")
        click = "arguments[0].dispatchEvent(new MouseEvent('click', {detail: 2, cancelable: true}))"
        page.browser.execute_script(click, *page.find("#ask .sure"))
        assert page.find("#ask[open]")  # the second half of a double click on Next
        page.confirm("in 600 seconds")
        page.wait("#key", "expires in 10 min")

        page.press("[data-key=delete]", "nav [href='#overview']")
        settle()
        assert page.find("#ask[open]") == []
        assert client.hgetall("kept") == {b"b": b"2"}


def test_a_json_value_is_shown_and_edited_as_json(cluster: LocalCluster, page: BrowserPage) -> None:
    with cluster.client() as client:
        client.json().set("paths", "$", {"home": 'C:\\my  "files"'})
        page.go("keys?key=paths")
        page.wait("#key", r'"C:\\my  \"files\""')
        page.press("#key .leaf button")
        page.keys(webdriver.Keys.END, webdriver.Keys.LEFT, r"\n")
        page.confirm("any byte")
        page.confirm(r'"C:\\my  \"files\"\n"')
        page.wait("#key", r'\"\n"')
        assert client.json().get("paths") == {"home": 'C:\\my  "files"\n'}


def test_some_is_never_shown_as_none_or_all(page: BrowserPage) -> None:
    parts = [0, 1e-6, 0.004, 0.5, 0.996, 0.99996, 1]
    assert page.browser.execute_script("return arguments[0].map(percent)", parts) == list(map(percent, parts))
    assert (
        page.browser.execute_script("return [0, 0.04, 0.3, 7, 99].map(count).join(' ')") == "0 0.04 0.3 7 99"
    )


def test_a_viewer_gets_no_button_that_it_may_not_press(cluster: LocalCluster, page: BrowserPage) -> None:
    rules = ("on", ">word", "%R~*", "+@all", "-@admin", "+cluster|failover-log")
    cluster.node(cluster.router_port).execute_command("ACL", "SETUSER", "viewer", *rules)
    wait_until(lambda: all("viewer" in cluster.node(port).acl_users() for port in cluster.ports))
    with cluster.client() as client:
        client.hset("seen", "field", "value")
    page.wait("#map button", "make primary")
    log_in = "ask('login', {user: 'viewer', password: 'word'}).then(arguments[0])"
    page.browser.execute_async_script(log_in)
    try:
        page.browser.refresh()
        page.wait("#who", "viewer")
        page.wait("#map", "Shard 1")
        assert page.find("#map button") == []
        page.go("keys?key=seen")
        page.wait("[data-view=keys]", "field")
        assert not {"edit", "delete", "set TTL", "delete key"} & set(page.text("button").splitlines())
        page.go("clients")
        page.wait("#clients", "NOPERM")
        page.go("parameters")
        page.wait("#parameters", "NOPERM")
        page.go("backups")
        page.wait("#backups", "NOPERM")
        assert page.find("#back-up[hidden]")
    finally:
        page.browser.delete_all_cookies()
        cluster.node(cluster.router_port).execute_command("ACL", "DELUSER", "viewer")


def test_a_new_backup_is_listed(page: BrowserPage) -> None:
    page.go("backups")
    page.press("#back-up")
    page.wait("#ask p", "pause writes")
    name = page.text("#ask p").partition("so that backup ")[2].split()[0]
    wait_until(lambda: time.strftime("%H%M%S", time.gmtime()) != name[-6:], "the next second")
    page.press("#ask .sure")
    page.wait("#backups", "complete")
    assert name in page.text("#backups")


def test_a_dead_node_is_named_with_what_to_do(cluster: LocalCluster, page: BrowserPage) -> None:
    port = int(page.text("#map .member:has([data-key^=take]) code").split()[0].rpartition(":")[2])
    pid = cluster.pid(port)
    os.kill(pid, signal.SIGSTOP)
    try:
        page.wait("#health", f"node-{port} does not answer")
        page.colours("light")
        page.screenshot("trouble", 1180, 700)
    finally:
        os.kill(pid, signal.SIGCONT)
    page.wait("#health h1", "Healthy")


def test_a_new_page_shows_the_past_with_its_failovers(page: BrowserPage) -> None:
    """After the failovers above."""
    page.go("history")
    page.wait("#marks", "became primary")
    assert len(page.find("#charts canvas")) == 8
    page.colours("dark")
    page.screenshot("history", 1180, 668)
    whole = page.text("#charts .card:last-child .u-value").split()[-1]
    page.find("#history-form [name=shard]")[0].send_keys("shard 2")
    wait_until(lambda: "shard=" in page.browser.current_url, "the address names the shard")
    wait_until(lambda: 0 < int(page.text("#charts .card:last-child .u-value").split()[-1]) < int(whole) / 2)


@pytest.fixture
def manager(tmp_path: Path) -> Iterator[LocalManager]:
    with running_manager(tmp_path / "managed") as manager:
        yield manager


def test_a_manager_creates_and_deletes_a_cluster(manager: LocalManager, browser: webdriver.Chrome) -> None:
    page = log_in(browser, f"{manager.url}/console", KEY, SECRET)
    page.wait("#clusters", "No clusters")
    for name, more in (("sessions", {}), ("pages", {"engine": "memcached", "shards": "2"})):
        page.press("[data-key=create]")
        page.wait("#ask p", "Create a cluster")
        page.resize(390, 600)
        assert browser.execute_script(OUT_OF_REACH, 390, 600) == []
        page.fill(id=name, **more)
        page.press("#ask .sure")
        page.wait("#ask p", "on this machine, each with a limit of")
        page.press("#ask .sure")
    wait_until(lambda: page.text("#clusters h3").count("available") == 2, "both are there", within_s=90)
    wait_until(lambda: not page.find("#jobs p"), "what was said has gone")
    page.colours("light")
    page.screenshot("clusters", 1180, 420)
    page.press("[data-key^='copy']")
    page.wait("#jobs", "cop")
    page.press("#clusters a")
    page.wait("#health h1", "Healthy: 1 shard, 2 nodes")
    page.go("keys")
    page.wait("#found", "No key")
    page.go("history")
    page.wait("#charts", "p99")
    page.go("overview")
    page.press("[data-key='delete pages']")
    page.wait("#ask p", "deleted permanently")
    page.press("#ask .sure")
    assert page.find("#ask[open]")  # its name was not typed
    page.fill(typed="pages")
    page.press("#ask .sure")
    wait_until(lambda: "pages" not in page.text("#clusters"), "it has gone", within_s=60)


def test_a_managed_cluster_with_tls_warns_before_it_loses_keys(
    manager: LocalManager, browser: webdriver.Chrome
) -> None:
    page = log_in(browser, f"{manager.url}/console", KEY, SECRET)
    page.press("[data-key=create]")
    page.wait("#ask[open]")
    page.fill(id="shop", shards="2", replicas="0", password=PASSWORD)
    page.confirm("Create a cluster")
    page.confirm("2 nodes start")
    page.wait("#job-list", "shop")
    browser.refresh()
    wait_until(lambda: "shop is available" in page.text("#jobs"), "the reloaded page says so", within_s=90)
    host, _, port = page.text("#clusters code").split()[0].rpartition(":")
    tls = {"ssl": True, "ssl_ca_certs": str(manager.directory / "tls" / "ca.crt"), "password": PASSWORD}
    with RedisCluster(host, int(port), **tls) as client:
        client.mset_nonatomic({f"cart:{number}": "x" * 10_000 for number in range(200)})

    page.press("#clusters a")
    page.wait("#numbers [data-key=keys]", "200")
    page.go("keys?key=cart:1")
    page.wait("#key", "10,000 bytes")
    page.go("namespaces")
    page.press("#make-namespace")
    page.fill(namespace="carts", prefix="cart:", maxmemory="1536kb")  # half of the keys fit, but not all
    page.confirm("A namespace counts")
    page.wait("#ask[open] p", "MAXMEMORY 1536kb")
    assert "Warning" not in page.text("#ask p")
    page.press("#ask .sure")
    page.wait("#namespace-list", "200")

    page.go("overview")
    page.press("[data-key=scale]")
    page.fill(shards="1")
    page.confirm("Shards add capacity")
    page.wait("#ask[open] p", "To keep all keys, raise")
    browser.get("about:blank")


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """With TLS and passwords."""
    port = free_ports(5)[0]
    settings = f"http-port={port}", "maxmemory=50mb", "maxmemory-policy=allkeys-lru"
    with running_cluster(tmp_path_factory.mktemp("secured"), shards=2, settings=settings) as cluster:
        cluster.url = f"http://127.0.0.1:{port + 4}/console"
        yield cluster


def test_with_tls_a_failed_job_stays_until_it_is_dismissed(
    secured: LocalCluster, browser: webdriver.Chrome
) -> None:
    secured.node(secured.port).execute_command("ACL SETUSER ada on >word +@all %R~* ~own:*")
    wait_until(lambda: all("ada" in secured.node(port).acl_users() for port in secured.all_ports()))
    with secured.client() as client:
        client.set("foreign:1", 1)
    page = log_in(browser, secured.url, "ada", "word")
    page.go("keys?pattern=foreign:*")
    page.wait("[data-key='delete matching']")
    page.press("[data-key='delete matching']")
    page.wait("#ask[open]", "1 key")
    page.fill(typed="delete")
    page.press("#ask .sure")
    page.wait("#job-list .bad", "left 1 that this user may not delete")
    browser.refresh()
    page.wait("#job-list .bad", "The deletion job of")
    assert browser.execute_script(UNREADABLE) == []

    page.press("#job-list button")
    wait_until(lambda: not page.find("#job-list p"), "it has gone")
    browser.execute_script("sessionStorage.awaited = JSON.stringify(['of an earlier process'])")
    browser.refresh()
    page.wait("#jobs", "no longer knows your job")
    assert page.find("#job-list p") == []


def test_with_tls_a_quota_evicts_what_its_dialog_says(
    secured: LocalCluster, browser: webdriver.Chrome
) -> None:
    keys = [f"cart:{number}" for number in range(200)]
    page = log_in(browser, secured.url, "", PASSWORD)
    with secured.client() as client:
        client.mset_nonatomic(dict.fromkeys(keys, "x" * 10_000))
        page.go("namespaces")
        page.press("#make-namespace")
        page.fill(namespace="carts", prefix="cart:", maxmemory="100kb")
        page.confirm("A namespace counts")
        page.wait("#ask[open] p", "Warning: about")
        told = int(page.text("#ask p").partition("Warning: about")[2].split()[0])
        page.confirm("are evicted")
        wait_until(lambda: abs(len(keys) - client.exists(*keys) - told) <= 2, f"{told} keys are evicted")


def test_with_tls_a_failover_stays_listed_when_its_winner_restarts(
    secured: LocalCluster, browser: webdriver.Chrome
) -> None:
    page = log_in(browser, secured.url, "", PASSWORD)
    page.wait("#health h1", "Healthy")
    winner = page.text("#map .member:has([data-key^=take]) code").split()[0]
    page.press("[data-key^=take]")
    page.confirm(f"{winner} becomes the primary")
    page.wait("#failover-list", f"{winner} took over")
    secured.whole()

    port = int(winner.rpartition(":")[2])
    os.kill(secured.pid(port), signal.SIGKILL)
    page.wait("#failover-list", f"took over from {winner}")
    secured.whole()
    assert all(
        each[b"new-epoch"] < 0 for each in secured.node(port).execute_command("CLUSTER", "FAILOVER-LOG")
    )
    browser.refresh()
    page.wait("#health h1", "Healthy")
    page.wait("#failover-list", f"{winner} took over")


def test_with_tls_no_figure_hides_a_shard_that_is_down(
    secured: LocalCluster, browser: webdriver.Chrome
) -> None:
    view = secured.whole()
    primary = view.primaries()[1]
    pids = [secured.pid(each.address.port) for each in (primary, *view.replicas_of(primary.id))]
    missing = f"The keys of {primary.address} are out of reach."
    assert secured.node(secured.router_port).ping()
    with secured.client() as client:
        client.mset_nonatomic({f"page:{number}": 1 for number in range(20)})
    page = log_in(browser, secured.url, "", PASSWORD)
    page.go("keys?pattern=page:*")
    page.wait("[data-key='delete matching']")

    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        page.wait("#missing", missing)
        for button in ("[data-key='delete matching']", "#back-up"):
            page.press(button)
            wait_until(lambda: not page.find("#jobs [role=status]"), "the reply")
            assert (page.find("#ask[open]"), missing in page.text("#jobs p:last-child")) == ([], True)
        page.go("overview")
        page.wait("#numbers [data-key=keys]", "≥")
        page.go("clients")
        page.wait("[data-key='close of the user default']")
        page.press("[data-key='close of the user default']")
        page.wait("#ask[open] p", "That leaves out 2 members")

        page.go("command")
        for line, warning in (
            ("flushall", missing),
            ("config set maxmemory 2mb", missing),
            ("namespace set pages prefix page: maxmemory 1kb", "not all of its memory could be counted"),
        ):
            page.type(line)
            page.press("#typed button")
            page.wait("#ask[open] p", warning)
            page.press("#ask button")
        page.type("dbsize")
        page.press("#typed button")
        page.wait("#replies", f"(incomplete) {missing}")
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
    wait_until(lambda: not page.text("#missing"), "the shard is back")


def test_no_map_is_shown_of_a_cluster_that_does_not_answer(tmp_path: Path, browser: webdriver.Chrome) -> None:
    port = free_ports(2)[0]
    with running_cluster(
        tmp_path, shards=1, replicas=0, settings=(f"http-port={port}",), secured=False
    ) as small:
        page = BrowserPage(browser, f"http://127.0.0.1:{port + 1}/console")
        page.wait("#map", "primary")
        (shown,) = page.find("#map")

        os.kill(pid := small.pid(small.router_port), signal.SIGSTOP)
        try:
            page.wait("#health", "has not answered for")
            assert not shown.is_displayed()
        finally:
            os.kill(pid, signal.SIGCONT)
        wait_until(shown.is_displayed, "the map is back")

    page.wait("#health", "does not answer")
    browser.execute_async_script(
        "addEventListener('hashchange', arguments[0].bind(null, 1)); location.hash = 'overview'"
    )
    assert (shown.is_displayed(), browser.title) == (False, "(!) Grapevine")
    browser.get("about:blank")
    assert [each for each in browser.get_log("browser") if each["source"] != "network"] == []


def test_an_operator_sees_what_is_on_disk(tmp_path: Path, browser: webdriver.Chrome) -> None:
    port = free_ports(2)[0]
    settings = f"http-port={port}", "tiering-dir=tier", "tiering-max-bytes=64mb", "maxmemory=2mb"
    with running_cluster(tmp_path, shards=1, replicas=0, settings=settings, secured=False) as tiered:
        node = tiered.node(tiered.port)
        fill(node, range(8000))
        cold = next(key for number in range(8000) if is_cold(node, key := f"key:{number}"))
        page = BrowserPage(browser, f"http://127.0.0.1:{port + 1}/console")
        page.wait("#map", "disk ok, ")
        page.go(f"keys?pattern={cold}")
        page.wait("[data-view=keys] table", "on disk")
        assert is_cold(node, cold)
        browser.get("about:blank")  # the page would report the end of the cluster as an error


def test_an_operator_sees_what_compression_gains(tmp_path: Path, browser: webdriver.Chrome) -> None:
    port = free_ports(2)[0]
    settings = f"http-port={port}", "value-compression=yes"
    with running_cluster(tmp_path, shards=1, replicas=0, settings=settings, secured=False):
        page = BrowserPage(browser, f"http://127.0.0.1:{port + 1}/console")
        page.wait(".card[data-key=compression]", "1.0 x")
        browser.get("about:blank")


def test_matching_keys_are_deleted_and_the_audit_log_names_the_browser(
    cluster: LocalCluster, browser: webdriver.Chrome
) -> None:
    with cluster.client() as client:
        client.mset_nonatomic({f"old:{number}{HOSTILE}": 1 for number in range(12)})
    page = BrowserPage(browser, f"http://127.0.0.1:{cluster.http_port}/console")
    page.go("keys?pattern=old:*")
    page.wait("[data-key='delete matching']")
    page.press("[data-key='delete matching']")
    page.wait("#ask[open]", "12 keys")
    page.fill(typed="delete")
    page.press("#ask .sure")
    page.wait("#jobs", "deleted 12 keys")
    page.wait("#found", "No key")
    page.go("audit")
    page.wait("#audit-list", "127.0.0.1\t0\tAUDITLOG DELETE-BY-PATTERN old:*")


def test_a_users_clients_are_seen_and_closed(
    cluster: LocalCluster, page: BrowserPage, tmp_path: Path
) -> None:
    cluster.node(cluster.port).execute_command("ACL SETUSER <b>atch on >secret +@all")
    wait_until(lambda: "<b>atch" in cluster.node(cluster.router_port).acl_users())
    for port in (cluster.port, cluster.proxy_port):
        assert cluster.node(port, username="<b>atch", password="secret", client_name="<img/src=x>").ping()
    page.go("clients")
    page.wait("#clients", "<img/src=x>")
    page.resize(1180, 760)
    page.browser.save_screenshot(str(tmp_path / "clients.png"))
    page.press("[data-key='close of the user <b>atch']")
    page.wait("#ask[open]", "2 connections of the user <b>atch, on 2 members")
    page.press("#ask .sure")
    page.wait("#jobs", "Closed 2 connections")
    wait_until(lambda: "atch" not in page.text("#clients"))


def test_the_keys_open_in_the_fullest_database(tmp_path: Path, browser: webdriver.Chrome) -> None:
    port = free_ports(2)[0]
    with running_cluster(
        tmp_path, shards=1, replicas=0, settings=(f"http-port={port}",), secured=False
    ) as shop:
        shop.node(shop.proxy_port).set("order", 1)
        shop.node(shop.proxy_port, db=1).mset({"page:1": 1, "page:2": 2})
        page = BrowserPage(browser, f"http://127.0.0.1:{port + 1}/console#keys")
        page.wait("#found", "page:2")
        page.press("#key-counts [data-key='database 0']")
        page.wait("#found", "order")
        browser.get("about:blank")


def test_teams_see_what_their_memory_buys_and_make_a_namespace(
    tmp_path: Path, browser: webdriver.Chrome
) -> None:
    port = free_ports(3)[0]
    settings = f"http-port={port}", "router-mode=proxy", "maxmemory=8mb", "maxmemory-policy=allkeys-s3fifo"
    with running_cluster(tmp_path, shards=2, replicas=0, settings=settings, secured=False) as shared:
        page = BrowserPage(browser, f"http://127.0.0.1:{port + 2}/console")
        page.wait("#forecast", "Too few reads")
        client = shared.node(shared.router_port)
        share(client)
        client.mset({f"shop:cart:{number}": "x" * 500 for number in range(500)})
        page.wait("#health", "Namespace jobs may not evict")
        page.wait("#forecast", "With 32.0 MB in place of 16.0 MB")
        page.colours("light")
        page.resize(390, 844)
        page.resize(1180, 760)
        page.find("#forecast")[0].screenshot(picture_path("forecast"))
        page.go("namespaces")
        page.wait("#namespace-list", "job: · never evicted")
        page.resize(390, 844)
        page.screenshot("namespaces", 1180, 860)
        page.go("memory")
        page.press("#look-at-keys")
        page.wait("#prefixes", "shop:cart:")
        page.press("[data-key='make shop:cart:']")
        page.fill(maxmemory="10%")
        page.press("#ask .sure")
        page.wait("#ask[open]", "NAMESPACE SET shop-cart PREFIX shop:cart: MAXMEMORY 10%")
        page.press("#ask .sure")
        page.wait("#prefixes", "namespace shop-cart")
        page.go("namespaces")
        page.press("[data-key='edit shop-cart']")
        page.press("#ask .sure")
        page.wait("#ask[open]", "NAMESPACE SET shop-cart PREFIX shop:cart: MAXMEMORY 10%")
        page.press("#ask .sure")
        page.press("[data-key='delete shop-cart']")
        page.wait("#ask[open]", "Its keys stay")
        page.press("#ask .sure")
        browser.get("about:blank")
