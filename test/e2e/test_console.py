"""The web console, through its HTTP interface and in Chromium.

With CURVEFS_SCREENSHOTS=DIR in the environment of pytest, the tests save a picture of each page there.
"""
import http.client
import json
import os
import subprocess
import urllib.parse

import pytest

from harness import system
from harness.cluster import Cluster
from harness.util import MIB, require_programs, wait_until, write_synced

SCREENSHOTS = os.environ.get("CURVEFS_SCREENSHOTS")
HOSTILE = '<img src=x onerror="document.title=1">'


def console_of(cluster):
    """Returns the address and the token of the console that `curvefs cluster up` has started."""
    token_file = cluster.dir / ("hosts/host1" if (cluster.dir / "hosts").exists() else "") / "console.token"
    return cluster.processes()["console"]["address"], token_file.read_text().strip()


def request(address, method, path, **headers):
    connection = http.client.HTTPConnection(address)
    connection.request(method, path, headers={name.replace("_", "-"): value for name, value in headers.items()})
    response = connection.getresponse()
    return response.status, response.read()


def test_requests_need_the_token_and_the_same_origin(cluster, cluster_fs):
    mount = cluster_fs.mount()
    address, token = console_of(cluster)
    evict = "/api/evict?client=" + next(client["id"] for client in cluster.json("client", "list")
                                        if client["path"] == str(mount))
    bearer = f"Bearer {token}"
    assert request(address, "GET", "/api/cluster", Authorization=bearer)[0] == 200
    assert request(address, "GET", "/api/cluster", Host="localhost")[0] == 401
    assert request(address, "GET", evict, Authorization=bearer)[0] == 404
    assert request(address, "POST", evict)[0] == 401
    assert request(address, "POST", evict, Authorization="Bearer wrong", Cookie=f"token={token}")[0] == 401
    assert request(address, "POST", evict, Authorization=bearer, Origin="http://attacker.example")[0] == 403
    assert request(address, "GET", "/../../etc/passwd")[0] == 404
    assert request(address, "GET", "/api/directory?fs=x", Authorization=bearer)[0] == 400
    write_synced(mount / "not-evicted", b"data")


def test_printed_address_contains_the_token(box, cluster):
    process = box.spawn(box.program("curvefs"), "console", "--mds", cluster.mds, "--listen", "0.0.0.0:0", "--json",
                        stdout=subprocess.PIPE)
    url = urllib.parse.urlsplit(json.loads(process.stdout.readline())["url"])
    address = f"127.0.0.1:{url.port}"
    assert request(address, "GET", "/api/cluster")[0] == 401
    assert request(address, "GET", "/api/cluster", Authorization="Bearer " + url.fragment.removeprefix("token="))[0] == 200


class Browser:
    """Headless Chromium with a window of the size of a laptop's screen."""

    def __init__(self, box):
        require_programs("chromium", "chromedriver")
        webdriver = pytest.importorskip("selenium.webdriver")
        port = system.free_ports(1)[0]
        box.spawn("chromedriver", f"--port={port}", log="chromedriver", env={"HOME": box.path, "TMPDIR": box.path})
        wait_until(lambda: request(f"127.0.0.1:{port}", "GET", "/status"), "chromedriver listens", retry_on=OSError)
        options = webdriver.ChromeOptions()
        for flag in ("--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking",
                     "--no-proxy-server", "--disable-dev-shm-usage", "--window-size=1366,1000", "--hide-scrollbars"):
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        from selenium.webdriver.chromium.remote_connection import ChromiumRemoteConnection
        self.driver = webdriver.Remote(ChromiumRemoteConnection(f"http://127.0.0.1:{port}", "goog", "chrome"), options=options)

    def run(self, script, *args):
        return self.driver.execute_script(script, *args)

    def wait_for(self, selector, text=""):
        """Waits until a visible element matches the selector and contains the text."""
        wait_until(lambda: self._find(selector, text, "true"),
                   lambda: f"{selector} shows {text!r}:\n{self.run('return document.body.innerText')}")

    def click(self, selector, text=""):
        # The page may replace an element at any time, so one script both finds and clicks it.
        wait_until(lambda: self._find(selector, text, "(found.click(), true)"), f"{selector} can be clicked")

    def _find(self, selector, text, result):
        return self.run("const found = [...document.querySelectorAll(arguments[0])].find("
                        "  e => e.getClientRects().length && e.textContent.includes(arguments[1]));"
                        f"return found && {result}", selector, text)

    def check_page(self, name):
        for device, width in ("phone", 360), ("laptop", 1366):
            metrics = {"width": width, "height": 860, "deviceScaleFactor": 1, "mobile": False}
            self.driver.execute("executeCdpCommand", {"cmd": "Emulation.setDeviceMetricsOverride", "params": metrics})
            wait_until(lambda: self.run("return innerWidth == arguments[0] && document.documentElement.scrollWidth <= innerWidth",
                                        width), f"{name} fits on a {device}")
            assert self.run("const box = name => document.querySelector(name).getBoundingClientRect();"
                            "return box('header').bottom <= box('main').top"), f"the header covers {name}"
            if SCREENSHOTS:
                self.driver.save_screenshot(f"{SCREENSHOTS}/{name}-{device}.png")


@pytest.mark.long
def test_pages_follow_the_cluster(box):
    cluster, browser = Cluster(box).up(), Browser(box)
    address, token = console_of(cluster)
    browser.driver.get(f"http://{address}/#token={token}")
    browser.wait_for("#capacity", "There is no file system yet")
    browser.check_page("empty")

    fs = cluster.create_fs(box, "--capacity", "1GiB", "--trash", "7d", "--partitions", 2, name="home")
    mount = fs.mount("--cache-group", "gpu", "--cache-dir", box / "cache")
    for name, size in ((f"{HOSTILE}/inner", 9), ("data/train", 20), ("data/test", 6), ("notes", 3)):
        (mount / name).parent.mkdir(exist_ok=True)
        write_synced(mount / name, os.urandom(size * MIB))
    box.curvefs("quota", "set", mount / HOSTILE, "--bytes", "100MiB")
    browser.wait_for("#health", "healthy")
    wait_until(lambda: write_synced(mount / "load", os.urandom(MIB))
               or browser.run("return Chart.getChart('throughput').data.datasets[1].data.some(p => p.y > 0)"),
               "the chart shows the writes")
    first = browser.run("return state.samples[0].time")
    browser.driver.refresh()
    wait_until(lambda: browser.run("return state.samples[0]?.time") == first, "a new page has the history")
    assert browser.run("return charts.throughput.scales.y.ticks.at(-1).label").endswith("iB/s")
    browser.check_page("overview")

    browser.click("nav a", "File systems")
    browser.wait_for("#fs-quotas", HOSTILE)
    browser.wait_for("button.tile", "data/")
    browser.wait_for("#fs-command", f"curvefs mount {fs.url} ")
    (mount / "load").unlink()
    box.curvefs("snapshot", "create", mount, "monday")
    box.curvefs("backup", "create", mount)
    for text in "monday", "Lagnone", "passed", "Retention7d", "Entries1":
        browser.wait_for("#fs-retention", text)
    box.curvefs("replica", "add", mount, f"dir:{box / 'replica'}")
    browser.wait_for("#fs-retention", f"dir:{box / 'replica'}")
    browser.wait_for("#fs-list td[data-label='Newest backup']", " ago")
    browser.wait_for("#fs-list td[data-label=Replica]", "up to date")
    browser.check_page("filesystems")
    browser.click("button.tile", HOSTILE)
    browser.wait_for(".tile", "inner")
    assert browser.run("return document.querySelectorAll('main img').length") == 0

    browser.click("#theme")
    browser.click("nav a", "Topology")
    browser.wait_for("#copysets", "In sync")
    status = cluster.json("status", "--mds", cluster.mds.split(",")[0], code=(0, 1))
    assert [len(status[kind]) for kind in ("hosts", "mds", "etcd")] == [3, 3, 3]
    # host1 runs the console, and the loss of the MDS leader would take longer.
    dead, other = ("host2", "host3") if cluster.process_at(status["leader"]) == "mds3" else ("host3", "host2")
    cluster.kill(dead)
    browser.wait_for("#hosts tr", f"{dead}down")
    browser.wait_for("#health", "degraded")
    browser.wait_for("g.replica.down")
    browser.check_page("topology")
    browser.click("nav a", "Overview")
    browser.wait_for("#checks [data-check=metaservers]", f"on {dead} is unreachable: cannot connect to")
    assert browser.run("return [...document.querySelectorAll('.check .pill.ok')].every(e => !e.checkVisibility())")
    browser.check_page("degraded")
    browser.click("#theme")
    log = browser.driver.execute("getLog", {"type": "browser"})["value"]
    assert [entry for entry in log if entry["level"] == "SEVERE"] == []
    resources = browser.run("return performance.getEntriesByType('resource').map(entry => entry.name)")
    assert resources and all(url.startswith(f"http://{address}/") for url in resources)

    browser.click("nav a", "Clients")
    browser.wait_for("#client-list", str(mount))
    browser.wait_for("#cache-groups", "Cache group gpu of home")
    browser.check_page("clients")
    browser.click("[data-evict]")
    browser.click("#dialog-ok", "Evict")
    browser.click("nav a", "Events")
    browser.wait_for("#event-list", "evicted a client")
    browser.check_page("events")
    mount.kill()

    browser.run("sessionStorage.clear()")
    browser.driver.refresh()
    browser.click("#error button", "Enter the token")
    browser.wait_for("#dialog-title", "Enter the token")
    browser.run("document.getElementById('dialog-input').value = arguments[0]", token)
    browser.click("#dialog-ok")
    browser.wait_for("#event-list", "evicted a client")

    cluster.kill("console")
    browser.wait_for("#error", "does not reply")
    browser.check_page("unreachable")

    # The new console does not wait long for an MDS leader.
    box.spawn(box.program("curvefs"), "console", "--mds", cluster.mds, "--listen", address, "--timeout", "1s",
              "--token-file", cluster.dir / "hosts/host1/console.token", log="console")
    wait_until(lambda: request(address, "GET", "/health"), "the console listens", retry_on=OSError)
    browser.driver.get(f"http://{address}/#overview")
    browser.driver.refresh()
    browser.wait_for("#capacity tr", f"{dead}down")
    cluster.kill(other)
    browser.wait_for("#checks", "cannot run without an MDS leader")
    for row in "host2down", "host3down", "etcd unavailable":
        browser.wait_for("#capacity tr", row)
    browser.check_page("leaderless")
    browser.driver.quit()


@pytest.mark.long
def test_forks_are_shown_with_their_family(box, cluster, cluster_fs):
    fs, browser = cluster_fs, Browser(box)
    origin = fs.mount()
    (origin / "tree/inside").mkdir(parents=True)
    write_synced(origin / "tree/inside/file", os.urandom(5 * MIB))
    child, names = cluster.fs(box, f"{fs.name}-child"), [f"{fs.name}-{suffix}" for suffix in ("other", "nested", "gone")]
    box.curvefs("fork", origin / "tree", child.name, "--capacity", "1G")
    mount = child.mount()
    write_synced(mount / "added", os.urandom(3 * MIB))
    for source, name in zip((origin, mount, origin), names):
        box.curvefs("fork", source, name, "--ttl", "1h")
    fs.curvefs("fork", "delete", names[2])
    address, token = console_of(cluster)

    def shows_only_remaining_forks():
        state = request(address, "GET", "/api/cluster", Authorization=f"Bearer {token}")[1]
        return b"-nested" in state and b"-gone" not in state

    wait_until(shows_only_remaining_forks, "the console has replaced its cached sample")

    browser.driver.get(f"http://{address}/#token={token}")
    browser.wait_for("#figures", "and 3 forks")
    browser.wait_for("#capacity tr", "metaserver 2up")
    browser.click("nav a", "File systems")
    browser.click("#fs-list a", fs.name)
    browser.wait_for("#fork-summary", f"3 forks of {fs.name}, adding 3MiB")
    browser.wait_for("#fork-list tr", f"{child.name}{fs.name}13MiB+1")
    listed = "return [...document.querySelectorAll('#fork-list tbody tr')].map(row => [...row.cells].map(c => c.textContent))"
    assert [(row[0], row[1], row[-1] == "never") for row in browser.run(listed)] == [
        (child.name, fs.name, True), (names[1], child.name, False), (names[0], fs.name, False)]
    browser.click("#fork-list a", child.name)
    browser.wait_for("button.tile", "inside/")
    browser.wait_for("#fs-quotas", "/8MiB of 1GiB")
    browser.check_page("forks")

    # The page receives a thousand more forks, without the cost of creating them.
    browser.run("const fetched = api, name = arguments[0];"
                "api = async path => { const reply = await fetched(path);"
                "  const fork = reply.file_systems?.find(fs => fs.name === name);"
                "  for (let i = 0; fork && i < 1000; i++) reply.file_systems.push({...fork, id: 1e6 + i, name: `job-${i}`});"
                "  return reply; }", child.name)
    browser.wait_for("#fork-list", "703 more are not shown")
    browser.run("byId('fork-filter').value = 'job-999'; byId('fork-filter').dispatchEvent(new Event('input'))")
    assert [row[0] for row in browser.run(listed)] == ["job-999"]
    browser.driver.quit()
