# SPDX-License-Identifier: Apache-2.0
"""A headless Chromium with one page, controlled through driver.js."""
import errno
import json
import os
import shutil
import subprocess

from cluster import wait_until
from retries import retry_unless

HERE = os.path.dirname(os.path.abspath(__file__))


def check_network_unchanged(messages):
    """Raises an environmental error (see retries.py) if Chromium has aborted a request because a
    network interface changed. Concurrent tests with network namespaces cause such changes."""
    for message in messages:
        if "net::ERR_NETWORK_CHANGED" in message:
            raise OSError(errno.ENETRESET, message)


class Browser:
    """Use a Browser as a context manager, so that Chromium always exits."""

    def __init__(self):
        chromium = shutil.which("chromium") or shutil.which("chromium-browser")
        assert chromium, "chromium is not on PATH; run scripts/deps.sh test"
        assert os.path.isdir(os.path.join(HERE, "node_modules")), \
            "the Node.js packages are missing; run npm ci --prefix tests/browser"
        self.driver = subprocess.Popen(["node", os.path.join(HERE, "driver.js"), chromium],
                                       stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                       encoding="utf-8")
        self.url = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.driver.stdin.close()
        try:
            self.driver.wait(30)
        finally:
            self.driver.terminate()

    def call(self, *request):
        """Calls a function of driver.js and returns the result."""
        print(json.dumps(request), file=self.driver.stdin, flush=True)
        line = self.driver.stdout.readline()
        assert line, "driver.js has exited"
        reply = json.loads(line)
        if "error" in reply:
            check_network_unchanged([reply["error"]])
            raise RuntimeError(reply["error"])
        return reply["result"]

    def page(self, method, *args):
        """Calls a method of Playwright's Page."""
        return self.call("page", method, *args)

    def open(self, url, width=1360, height=900, **options):
        """Opens the URL without cookies or credentials from earlier pages."""
        self.url = url.rstrip("/") + "/"
        self.call("reset", {"viewport": {"width": width, "height": height}, **options})
        self.page("goto", self.url)
        check_network_unchanged(self.call("problems"))
        try:
            self.wait("!!document.querySelector('.banner')")
        except AssertionError as error:
            raise AssertionError(f"the page did not load: {self.call('problems')}") from error

    def eval(self, expression):
        return self.page("evaluate", expression)

    def wait(self, expression):
        """Returns the first true value of a JavaScript expression."""
        return wait_until(lambda: self.eval(expression), 60, expression, 0.2)

    def texts(self, selector):
        """Returns the rendered text of each matching element, with single spaces."""
        found = self.eval(f"[...document.querySelectorAll({json.dumps(selector)})]"
                          ".map((element) => element.innerText ?? element.textContent)")
        return [" ".join(text.split()) for text in found]

    def text(self, selector):
        return " ".join(self.texts(selector))

    def wait_text(self, selector, wanted):
        def has_text():
            text = self.text(selector)
            retry_unless(wanted in text, text)
            return text
        return wait_until(has_text, 60, f"{wanted!r} in {selector}", 0.2)

    def polls(self):
        return sum(url.endswith("/api/status") for url in self.call("requests"))

    def wait_polls(self, n):
        """Waits until the page has displayed n more replies."""
        wanted = self.polls() + n + 1
        wait_until(lambda: self.polls() >= wanted, 60, f"{n} polls", 0.2)

    def screenshot(self, path, **options):
        self.page("screenshot", {"path": str(path), "fullPage": True, **options})

    def check_clean(self, tolerate=None):
        """Checks that there was no console error, no dialog and no request to another origin."""
        problems = [p for p in self.call("problems") if not (tolerate and tolerate in p)]
        check_network_unchanged(problems)
        assert problems == []
        assert [url for url in self.call("requests") if not url.startswith(self.url)] == []
