# SPDX-License-Identifier: Apache-2.0
"""The built-in dashboard in Chromium, against real servers."""
import contextlib
import os
import pathlib
import re
import shlex
import subprocess
import threading

import pytest

import sites
from browser import Browser
from cluster import ROOT, SENNIT, run, wait_until

MARKUP = "<img src=x onerror=alert(1)>"
LOG_EVERY_COMMAND = ("--slowlog-log-slower-than", "0")
KEYSPACES = {
    "orders": "MODE raft SHARDS 3",
    "flags": "MODE paxos",
    "cache": "MODE primary ACK async DURABILITY memory",
    "carts": "MODE multi CONFLICT lww",
}
PAGE_OVERFLOW = "document.documentElement.scrollWidth - document.documentElement.clientWidth"
REQUEST_RATE = "#overview .tile:first-child .value"


@pytest.fixture(scope="module")
def browser():
    with Browser() as started:
        yield started


@pytest.fixture
def look(browser):
    """look(name) checks accessibility and layout. SENNIT_SCREENSHOTS=DIR also saves pictures."""
    def check(name, width=1360):
        for scheme, page_width in (("light", width), ("dark", width), ("light", 320)):
            browser.page("emulateMedia", {"colorScheme": scheme})
            browser.page("setViewportSize", {"width": page_width, "height": 900})
            if directory := os.environ.get("SENNIT_SCREENSHOTS"):
                browser.screenshot(f"{directory}/{name}-{scheme}-{page_width}.png")
            assert browser.eval(PAGE_OVERFLOW) == 0
            assert browser.call("axe") == []
        browser.page("setViewportSize", {"width": width, "height": 900})
    return check


def create(cluster, keyspaces):
    for name, options in keyspaces.items():
        assert cluster.ask(cluster[0], "KEYSPACE", "CREATE", name, *options.split()) == "OK"
    cluster.wait_ready()


def run_shown(command):
    """Runs a command as the page shows it."""
    program, *args = shlex.split(command)
    return subprocess.run([SENNIT if program == "sennit" else program, *args], check=True,
                          capture_output=True, text=True, timeout=60).stdout


@contextlib.contextmanager
def writing(server, *keys):
    """Writes to each key a few times per second."""
    done = threading.Event()

    def write():
        with server.conn() as c:
            while not done.wait(0.1):
                c.pipeline([("SET", key, "1") for key in keys])
    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def roles(browser, keyspace):
    """Returns the role of each server in the first topology row of a keyspace."""
    cells = browser.eval(f"""[...[...document.querySelectorAll('#topology tbody')]
        .find((rows) => rows.querySelector('.name').textContent === '{keyspace}')
        .rows[0].querySelectorAll('td')].map((cell) => cell.textContent)""")
    return dict(zip(browser.texts("#topology .server .name"), cells))


def paste(browser):
    """Returns the clipboard as a user gets it with Ctrl+V."""
    browser.eval("document.body.appendChild(document.createElement('textarea')).focus()")
    browser.call("press", "Control+V")
    pasted = browser.eval("document.activeElement.value")
    browser.eval("document.activeElement.remove()")
    return pasted


def test_the_page_is_smaller_than_150_kb():
    files = list(pathlib.Path(ROOT, "src", "http", "dashboard").iterdir())
    assert 0 < sum(file.stat().st_size for file in files) < 150_000


@pytest.mark.long
def test_a_resharding_shows_its_progress_until_it_ends(browser, look, make_cluster):
    server = make_cluster(1, http=True, args=("--transfer-rate", "10kb"))[0]
    with server.conn() as c, server.conn() as operator:
        c.pipeline([("SET", f"shop:{i}", "v" * 1000) for i in range(2000)])
        operator.send("KEYSPACE", "CREATE", "shop", "MODE", "raft", "SHARDS", 3, "ADOPT")
        browser.open(server.http_url)
        browser.wait_text(".resharding", "Moving keys from default to shop into 3 new shards")
        assert re.search(r"\d+% copied", browser.text(".resharding"))
        look("resharding")
        assert c("CONFIG", "SET", "transfer-rate", 0) == "OK"
        browser.wait("!document.querySelector('.resharding')")
    browser.wait_text("#keyspaces", "2,000 keys, 3 shards")


@pytest.mark.long
def test_a_change_of_mode_shows_its_progress_and_the_awaited_server(browser, look, make_cluster):
    cluster = make_cluster(3, http=True, args=("--transfer-rate", "10kb"))
    server, _, absent = cluster.servers
    with server.conn() as c, server.conn() as operator:
        assert c("KEYSPACE", "CREATE", "carts", "MODE", "multi") == "OK"
        c.pipeline([("SET", f"carts:{i}", "v" * 1000) for i in range(500)])
        operator.send("KEYSPACE", "ALTER", "carts", "MODE", "raft")
        browser.open(server.http_url)
        browser.wait_text(".resharding", "Changing carts to MODE raft")
        assert re.search(r"\d+% copied", browser.text(".resharding"))
        absent.kill9()
        for running in cluster.others(absent):
            assert running.ask("CONFIG", "SET", "transfer-rate", 0) == "OK"
        browser.wait_text(".resharding", f"waiting for server {absent.name}")
        look("mode-change")
        assert c("KEYSPACE", "CANCEL", "carts") == "OK"
        browser.wait("!document.querySelector('.resharding')")


@pytest.mark.slow
def test_the_page_shows_every_section_and_key_names_stay_text(browser, make_cluster):
    server = make_cluster(1, http=True, args=LOG_EVERY_COMMAND)[0]
    for key in (MARKUP, b"bad\xff\xfe", "a\x1b[31m\n", "gpj.\u202eexe"):
        assert server.ask("SET", key, "1") == "OK"
    browser.open(server.http_url)
    assert browser.texts("section:not(#health) h2") == [
        "Servers", "Keyspaces", "Topology", "Timeline", "Slow commands", "Conflicts",
        "Compare the modes"]
    status = " ".join(run("status", "--server", f"127.0.0.1:{server.port}").stdout.split())
    # The page turns the first clause and the rest into sentences.
    assert browser.text("#health .sentence").lower()[:-1].replace(". ", "; ") in status.lower()
    assert roles(browser, "default") == {"s1": "leader"}
    commands = browser.texts("#slow code")
    for shown in (f'"{MARKUP}"', r"bad\xff\xfe", r"a\x1b[31m\x0a", r"gpj.\u{202e}exe"):
        assert f"SET {shown} 1" in commands
    assert browser.texts("main img") == []
    browser.check_clean()


@pytest.mark.long
def test_backups_and_standbys_are_listed_with_their_problems(browser, make_cluster, look):
    server = make_cluster(1, http=True, args=("--wal-keep-max", "1mb"))[0]
    now_ms = int(server.ask("TIME")[0]) * 1000
    assert server.ask("BACKUP", "REPORT", MARKUP, "backup", now_ms - 4000, MARKUP + "\n") == "OK"
    assert server.ask("BACKUP", "REPORT", "dr.example:6379", "standby", now_ms, "", "a gap") == "OK"
    assert server.ask("SET", "large", "v" * 900_000) == "OK"
    browser.open(server.http_url)
    assert browser.texts("#backups tbody th") == [f"{MARKUP} backup", "dr.example:6379 standby"]
    assert browser.texts("#backups small")[0] == MARKUP + r"\x0a"
    assert browser.texts("#backups small")[-1] == "a gap"
    browser.wait_text("#problems", "s1 retains")
    look("backups")
    browser.wait_text("#backups tbody tr:last-child", "Stopped")
    assert browser.texts("main img") == []
    browser.check_clean()


@pytest.mark.long
def test_a_failed_reload_and_an_expiring_certificate_are_listed(browser, make_cluster, look):
    cluster = make_cluster(1, http=True, tls=True, args=(
        "--tls-clients", "allow", "--tls-auto-reload-interval", "200ms"))
    browser.open(f"http://127.0.0.1:{cluster[0].http_port}")
    browser.wait_text("#servers", "certificate until")
    assert browser.texts("#problems") == []
    leaf = cluster.authority.issue(MARKUP, days=3.5, starts_in_days=-86)
    assert cluster[0].ask("CONFIG", "SET", "tls-cert-file", leaf.cert,
                          "tls-key-file", leaf.key) == "OK"
    os.remove(leaf.key)
    browser.wait_text("#problems", f"{MARKUP}.key cannot be read")
    browser.wait_text("#problems", "The certificate of s1 expires on")
    assert browser.texts("main img") == []
    look("certificates")


@pytest.mark.long
def test_the_commands_of_the_empty_states_work(browser, make_cluster, look):
    browser.open(make_cluster(1, http=True)[0].http_url)
    browser.wait_text("#keyspaces .hint", "No traffic")
    look("empty")
    browser.page("click", "#keyspaces .hint button")
    browser.wait_text("#keyspaces .hint button", "Copied")
    bench = paste(browser)
    assert bench == browser.text("#keyspaces .hint code")

    creates = browser.texts("#compare .unused code")
    assert [command.split()[-1] for command in creates] == ["paxos", "primary", "multi"]
    for command in creates:
        assert run_shown(command) == "OK\n"
    browser.wait("!document.querySelector('#compare .unused')")
    browser.wait_polls(1)
    run_shown(browser.text("#compare .hint code").replace("--seconds 5", "--seconds 300ms"))
    browser.wait("document.querySelectorAll('#compare .latencies').length === 4")
    run_shown(bench.replace("--seconds 60", "--seconds 300ms"))
    assert browser.texts(".hint") == []
    browser.check_clean()


@pytest.mark.long
def test_the_page_follows_a_failover_and_a_restart(browser, make_cluster, look):
    cluster = make_cluster(3, http=True)
    create(cluster, KEYSPACES)
    leader = cluster.wait_leader()
    viewer, third = cluster.others(leader)
    # The history of this counter would be a spike if a returning server were counted from zero.
    with third.conn() as c:
        c.pipeline([("GET", "cache:k")] * 20_000)
    browser.open(viewer.http_url)
    with writing(viewer, *(f"{name}:k" for name in KEYSPACES)):
        browser.wait_text("#announcement", "Healthy")
        browser.wait("document.querySelectorAll('#compare .latencies').length === 4")
        assert roles(browser, "default")[leader.name] == "leader"
        assert set(roles(browser, "carts").values()) == {"replica"}
        awaited = {mode: browser.texts(f"#mode-{mode} .store.awaited")
                   for mode in ("raft", "paxos", "primary", "multi")}
        assert awaited == {"raft": ["disk", "disk"], "paxos": ["disk", "disk"],
                           "primary": ["RAM"], "multi": ["disk"]}
        look("healthy")

        leader.kill9()
        successor = cluster.wait_leader(server=viewer, other_than=leader)
        wait_until(lambda: roles(browser, "default")[successor.name] == "leader", 60, every_s=0.2)
        assert roles(browser, "default")[leader.name] == "unreachable"
        assert leader.name in browser.wait_text("#announcement", "At risk")
        assert browser.eval("document.title").startswith("At risk")
        browser.wait_text("#servers .failed", "Unreachable since")
        browser.wait_text("#timeline", "Server down")
        browser.wait_text("#timeline", "Election")
        assert browser.texts("#keyspaces tbody .name")[-1] == "carts"  # Only carts is healthy.
        look("at-risk")

        third.pause()
        browser.wait_text("#announcement", "Unavailable")
        browser.wait_text("#keyspaces .failed", "no writes")
        look("unavailable")
        third.resume()
        cluster.restart(leader)
        browser.wait_text("#announcement", "Healthy")
        browser.wait_polls(2)
    peak = browser.text("#overview .tile:first-child .peak")
    assert 0 < float(peak.split()[1].replace(",", "")) < 1000
    browser.check_clean()


@pytest.mark.long
def test_the_page_reports_the_loss_of_its_own_server(browser, make_cluster, look):
    cluster = make_cluster(3, http=True)
    browser.open(cluster[0].http_url)
    browser.wait_text("#health h2", "Healthy")
    browser.wait_polls(1)
    colour = "getComputedStyle(document.querySelector('.marker.leader')).backgroundColor"
    live_colour = browser.eval(colour)
    cluster[0].kill9()
    sentence = browser.wait_text("#outage .sentence", "s1 has not responded since")
    assert re.search(r"\d\d:\d\d:\d\d", sentence)
    assert sentence in browser.text("#announcement")
    assert browser.eval(colour) != live_colour
    links = browser.eval("[...document.querySelectorAll('#outage a')].map((a) => a.href)")
    assert links == [f"http://127.0.0.1:{s.http_port}/" for s in cluster.servers[1:]]
    look("disconnected")
    assert browser.text("#outage .sentence") == sentence

    cluster.restart(cluster[0])
    browser.wait("!document.querySelector('#outage, .stale')")
    cluster.wait_ready()
    create(cluster, {"afterwards": "MODE raft"})
    browser.wait_text("#timeline", "afterwards")
    assert browser.wait_text("#timeline", "s2 joined").count("s2 joined") == 1
    browser.check_clean(tolerate="net::ERR_")

    cluster[0].pause()  # A server that hangs does not close its connections.
    browser.wait_text("#outage", "s2")
    browser.page("click", "#outage a >> nth=0")
    browser.wait_text("#controls", "from s2")


@pytest.mark.long
def test_conflicts_appear_with_key_names_as_text(browser, make_cluster, look):
    cluster = make_cluster(3, http=True, partitions=True)
    sites.create(cluster, "carts", "CONFLICT", "lww")
    browser.open(cluster[0].http_url)
    sites.alone(cluster)
    for server in cluster:
        assert server.ask("SET", b"carts:\xff" + MARKUP.encode(), server.name) == "OK"
    cluster.heal()
    browser.wait_text("#conflicts code", r"carts:\xff" + MARKUP)
    assert browser.texts("main img") == []
    assert any(re.fullmatch(r"[1-9]\d*( .*)?", text)
               for text in browser.texts("#keyspaces td:last-child"))
    look("conflicts")
    browser.check_clean()


@pytest.mark.long
def test_a_password_and_copying_on_a_plain_http_origin(browser, make_cluster, tmp_path):
    file = tmp_path / "password"
    file.write_text("open sesame\n")
    server = make_cluster(1, http=True, password="open sesame", args=("--password-file", file))[0]
    url = f"http://sennit.test:{server.http_port}"
    browser.call("reset", {"httpCredentials": {"username": "default", "password": "wrong"}})
    with contextlib.suppress(RuntimeError):  # Chromium may show its own error page.
        browser.page("goto", url)
    assert browser.texts("section") == []

    browser.open(url, httpCredentials={"username": "default", "password": "open sesame"})
    assert browser.eval("navigator.clipboard === undefined")
    command = browser.wait_text("#mode-paxos code", "--askpass")
    browser.page("focus", "#mode-paxos button")
    browser.call("press", "Enter")
    browser.wait_text("#mode-paxos button", "Copied")
    assert paste(browser) == command
    browser.check_clean()

    browser.open(url.replace("//", "//default:open%20sesame@"))
    assert roles(browser, "default") == {"s1": "leader"}


@pytest.mark.long
def test_the_keyboard_works_and_updates_disturb_nothing(browser, make_cluster):
    cluster = make_cluster(1, http=True)
    browser.open(cluster[0].http_url, width=700, height=500, reducedMotion="reduce")
    assert browser.eval("getComputedStyle(document.documentElement).scrollBehavior") == "auto"
    browser.wait_text("#keyspaces .hint", "No traffic")
    controls = browser.eval("""[...document.querySelectorAll('a, button, input, .scroller')]
        .filter((element) => element.checkVisibility())
        .map((element) => element.dataset.stop = Math.random()).map(String)""")
    for control in controls:
        browser.call("press", "Tab")
        assert browser.eval("document.activeElement.dataset.stop") == control
        assert browser.eval("getComputedStyle(document.activeElement).outlineStyle") == "solid"

    with writing(cluster[0], "k"):
        browser.wait("!document.querySelector('#keyspaces .hint')")
        browser.page("focus", "#servers .scroller")
        browser.eval(f"""document.activeElement.scrollLeft = 60;
            document.getElementById('servers').scrollIntoView();
            const text = document.querySelector('{REQUEST_RATE}').firstChild;
            getSelection().setBaseAndExtent(text, 0, text, text.length)""")
        place = """[document.activeElement.ariaLabel, document.activeElement.scrollLeft,
            document.activeElement.getBoundingClientRect().top]"""
        before, rate = browser.eval(place), browser.text(REQUEST_RATE)
        assert before[:2] == ["Server list", 60]
        create(cluster, {"added": "MODE raft"})  # Rows appear above the focused table.
        browser.wait_text("#topology", "added")
    browser.wait(f"document.querySelector('{REQUEST_RATE}').textContent !== '{rate}'")
    assert browser.eval(place) == [*before[:2], pytest.approx(before[2], abs=2)]
    assert browser.eval(f"String(getSelection()) === document.querySelector('{REQUEST_RATE}')"
                        ".textContent")
    browser.check_clean()


@pytest.mark.long
def test_polling_stops_during_a_pause_and_in_a_hidden_tab(browser, make_cluster):
    cluster = make_cluster(1, http=True)
    browser.open(cluster[0].http_url)

    def toggle_pause():
        browser.page("press", "#pause", "Space")

    def toggle_hidden():
        # Headless Chromium never hides a page.
        browser.eval("""Object.defineProperty(document, 'hidden',
                {value: !document.hidden, configurable: true});
            document.dispatchEvent(new Event('visibilitychange'))""")

    for toggle in (toggle_pause, toggle_hidden):
        toggle()
        polls = browser.polls()
        browser.eval("new Promise((resolve) => setTimeout(resolve, 3000))")
        create(cluster, {toggle.__name__: "MODE raft"})
        assert browser.polls() == polls
        assert toggle.__name__ not in browser.text("#keyspaces")
        toggle()
        browser.wait_text("#keyspaces", toggle.__name__)
    browser.check_clean()


@pytest.mark.long
def test_rates_ignore_restarts_resets_and_missing_servers(browser, make_cluster):
    """Feeds history.js with a real status in which the counters of two servers are edited."""
    browser.open(make_cluster(1, http=True)[0].http_url)
    rates, p99 = browser.eval("""(async () => {
        const { History } = await import('./history.js');
        const real = await (await fetch('api/status')).json();
        const history = new History();
        const polls = [  // [run id, writes] of each server, once per second
            {a: [1, 1000], b: [1, 5000]},
            {a: [1, 1010], b: [1, 5020]},
            {a: [1, 1020]},                 // b drops out,
            {a: [1, 1030], b: [1, 5060]},   // returns,
            {a: [1, 1040], b: [2, 9000]},   // restarts,
            {a: [1, 1050], b: [2, 9020]},
            {a: [1, 1060], b: [2, 3]},      // and executes CONFIG RESETSTAT.
        ];
        polls.forEach((poll, second) => history.record({
            ...real,
            servers: ['a', 'b'].map((name) => ({...real.servers[0], name,
                info: poll[name] && {run_id: poll[name][0], server_time_usec: second * 1e6}})),
            keyspaces: [{name: 'k', traffic: Object.fromEntries(Object.entries(poll).map(
                ([name, [, n]]) => [name, {reads: [], writes: [0, 0, n], errors: 0}]))}],
        }, second * 1000));
        const series = history.keyspace('k');
        return [series.points('requests').map((point) => point.value),
                history.percentile(series.mean().writes)];
    })()""")
    assert rates == [30, 10, 30, 10, 30, 10]
    assert p99 == pytest.approx(199)  # The third bucket spans 100 to 200 microseconds.


@pytest.mark.long
def test_regions_show_what_their_loss_means(browser, make_cluster, look):
    cluster = make_cluster(3, http=True, regions=["eu", "us", "ap"])
    assert cluster[0].ask("KEYSPACE", "CREATE", "a", "MODE", "raft", "REGIONS", "eu:1,us:2") == "OK"
    browser.open(cluster[0].http_url)
    browser.wait_text("#regions", "2 replicas, 1 missing")
    browser.wait_text("#regions", "Writes stop until a forced failover")
    assert browser.texts("#regions thead th") == ["Keyspace", "ap", "eu", "us"]
    assert browser.texts("#topology .zones th") == ["region ap", "region eu", "region us"]
    cluster[2].kill9()
    browser.wait_text("#regions", "0 of 1 reachable")
    look("regions")


@pytest.mark.long
def test_nine_servers_in_three_zones_with_many_keyspaces_and_long_names(browser, make_cluster,
                                                                        look):
    zones = ["east", "west", "z" * 64]
    cluster = make_cluster(8, http=True, zones=zones * 3)
    cluster.new_server(zones[2], name="n" * 64).start(join=cluster[0].advertised)
    wait_until(lambda: cluster[8].ask("PING") == "PONG")
    cluster.wait_ready()
    create(cluster, {"k" * 64: "MODE raft SHARDS 16",
                     **{f"tenant-{i}": "MODE raft" for i in range(205)}})
    browser.open(cluster[0].http_url)
    browser.wait_text("#health h2", "Healthy")
    assert browser.texts("#topology .zones th") == [f"zone {zone}" for zone in zones]
    assert browser.texts("#topology .server .name")[:3] == ["s1", "s4", "s7"]
    assert not any(text.startswith("shard") for text in browser.texts("#topology .shard"))
    assert "omit 8 more keyspaces" in browser.text("#keyspaces .heading")
    assert len(browser.texts("#keyspaces tbody tr")) == 10

    cluster[4].kill9()
    browser.wait_text("#health h2", "At risk")
    browser.wait_text("#topology tbody:first-of-type", "unreachable")
    assert browser.eval("document.querySelector('#keyspaces .state').ariaLabel") != "Healthy"
    look("large")
    browser.page("click", "#keyspaces .footer button")
    assert len(browser.texts("#keyspaces tbody tr")) == 200
    browser.page("fill", "#keyspaces input", "KKK")
    browser.wait_polls(1)
    assert browser.texts("#keyspaces tbody .name") == ["k" * 64]
    assert browser.texts("#topology tbody .name") == ["k" * 64]
    assert browser.eval("document.activeElement.value") == "KKK"
    browser.check_clean()
