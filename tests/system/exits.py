# SPDX-License-Identifier: Apache-2.0
"""Finds server exits and sanitizer reports that no test has caused or expected.

conftest.py calls take_unexpected() after each step of each test, and fails the test if the result
is not empty.
"""
import errno
import glob
import os
import re
import signal
import subprocess

from exemptions import exempt

CRASH_SIGNALS = (signal.SIGABRT, signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE)
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
SANITIZER_OPTIONS = {
    "ASAN_OPTIONS": "detect_leaks=1:abort_on_error=1",
    "UBSAN_OPTIONS": "halt_on_error=1:abort_on_error=1:print_stacktrace=1",
    "TSAN_OPTIONS": "halt_on_error=1:second_deadlock_stack=1",
}
PORT_IN_USE = "is in use by another program"
# A test need not wait for the exit of a removed server. A test that loses a race for a free port
# fails by itself, and may be retried.
HARMLESS_EXITS = ("this server was removed from the cluster", PORT_IN_USE)
LOG_TAIL_LINES = 60
RECENT_EVENT = re.compile(r"  [a-z ]+ \d+ \d+")

watched = []  # The ServerProcess objects whose exit has not been examined yet.
unexpected = []
report_patterns = []


class ServerProcess(subprocess.Popen):
    """A server's process, which remembers whether the test has caused or expected its exit.

    A test expects an exit by calling wait() or expect_exit(). A crash is never expected.
    """

    def __init__(self, name, log, command, env):
        with open(log, "ab") as output:
            self.log_offset = output.tell()
            super().__init__(command, stdout=output, stderr=output, stdin=subprocess.DEVNULL,
                             start_new_session=True, env=env)
        self.name = name
        self.log = log
        self.signals = set()
        self.is_exit_expected = False
        watched.append(self)

    def send_signal(self, sig):
        if self.poll() is None:
            self.signals.add(sig)
        super().send_signal(sig)

    def expect_exit(self):
        self.is_exit_expected = True

    def wait(self, timeout=None):
        self.expect_exit()
        return super().wait(timeout)

    def stop(self, sig, timeout):
        """Sends a signal and returns the exit code. An earlier exit remains unexpected."""
        self.send_signal(sig)
        return super().wait(timeout)

    def output(self):
        try:
            with open(self.log, "rb") as f:
                f.seek(self.log_offset)
                return f.read().decode(errors="replace")
        except FileNotFoundError:
            return ""

    def describe_unexpected_exit(self):
        """Returns None if the process still runs, or if its exit has an explanation."""
        code = self.poll()
        if code is None or -code in self.signals:
            return None
        if code >= 0 and self.is_exit_expected:
            return None
        if code == 0 and self.signals.intersection(STOP_SIGNALS):
            return None
        output = self.output()
        if exempt("harmless_exit", code >= 0 and any(text in output for text in HARMLESS_EXITS)):
            return None
        # After a crash, the list of the last events would displace the cause.
        lines = [line for line in output.splitlines() if not RECENT_EVENT.fullmatch(line)]
        tail = "\n".join(lines[-LOG_TAIL_LINES:])
        return f"server {self.name} exited unexpectedly with {describe_code(code)}:\n{tail}"


def describe_code(code):
    return f"code {code}" if code >= 0 else signal.Signals(-code).name


def raise_if_port_was_taken():
    """Raises OSError if a server could not start because another program has its port."""
    for process in watched:
        if process.poll() and not process.is_exit_expected and PORT_IN_USE in process.output():
            raise OSError(errno.EADDRINUSE, f"a port of {process.name} {PORT_IN_USE}")


def note_command(done):
    """Records a crash of a command-line tool, even if the test ignores the exit code."""
    if -done.returncode in CRASH_SIGNALS:
        unexpected.append(f"{done.args}: {describe_code(done.returncode)}\n{done.stderr}")


def collect_sanitizer_reports(directory):
    """Makes every sanitized program that starts from now on write its report into `directory`."""
    os.chmod(directory, 0o777)  # Some tests run a server as another user.
    prefix = os.path.join(directory, "report")
    for variable, options in SANITIZER_OPTIONS.items():
        os.environ[variable] = f"{options}:log_path={prefix}"
    report_patterns.append(prefix + ".*")


def take_sanitizer_reports():
    reports = []
    for path in (path for pattern in report_patterns for path in glob.glob(pattern)):
        with open(path, encoding="utf-8", errors="replace") as f:
            reports.append(f"sanitizer report:\n{f.read()}")
        os.remove(path)
    return reports


def examine_ended():
    """Records the unexpected exits so far. This must happen before a server's log is deleted."""
    for process in [process for process in watched if process.poll() is not None]:
        watched.remove(process)
        if (text := process.describe_unexpected_exit()) is not None:
            unexpected.append(text)


def take_unexpected():
    """Returns a description of each unexpected exit and each report since the previous call."""
    examine_ended()
    found = unexpected + take_sanitizer_reports()
    unexpected.clear()
    return found
