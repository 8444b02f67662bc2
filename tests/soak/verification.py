# SPDX-License-Identifier: Apache-2.0
"""Checks what the mirror and the continuous backup report about their own verifications."""
import json
import re
import time

from mirror_observer import Mirror
from retries import retry_unless
from state import checked
from testbed import KEYSPACES


class VerifiedMirror(Mirror):
    """Verifies the standby every few seconds. A *stray key* exists only on the standby, and must
    prevent every verification. No other difference may be reported."""

    options = ("--verify-every", "3s", "--verify-rate", "0")
    stray_keyspace = stray_key = planted_ms = None
    n_differences = 0

    def ask_standby(self, *args):
        with self.target[0].conn() as c:
            checked(c("CLIENT", "IMPORT", "ON"))
            return checked(c(*args))

    def plant_stray_key(self, rng):
        self.stray_keyspace = rng.choice(sorted(KEYSPACES))
        self.stray_key = f"{self.stray_keyspace}:stray"
        self.testbed.log(f"writing {self.stray_key} on the standby")
        self.ask_standby("SET", self.stray_key, 1)
        self.planted_ms = time.time() * 1000

    def has_stray_key(self):
        """A new snapshot may have removed the key."""
        return self.stray_key is not None and self.ask_standby("EXISTS", self.stray_key)

    def registration(self):
        jobs = json.loads(self.testbed.cli("status", "--json").stdout or "{}").get("backups", ())
        return next((job for job in jobs if job["kind"] == "standby"), {})

    def check_reports(self):
        """Returns the mirror's row in the source's status."""
        job = self.registration()
        assert not (self.stray_key and (job.get("verified_ms") or 0) > self.planted_ms
                    and self.has_stray_key()), f"verified despite {self.stray_key}: {job}"
        found = re.findall(r"keyspace (\S+) differs from the source in ([^;]+)", self.process.text)
        wrong = set(found[self.n_differences:]) - {(self.stray_keyspace, "1 key")}
        assert not wrong, f"a correct standby was reported as different: {wrong}"
        self.n_differences = len(found)
        return job

    def await_verdicts(self):
        """The stray key must raise an alert. Without that key, the standby must be verified."""
        def has_alert():
            problem = self.check_reports().get("problem") or ""
            retry_unless(f"{self.stray_keyspace} differs" in problem or not self.has_stray_key(),
                         f"no alert for {self.stray_key}: {self.process.text[-2000:]}")
        if self.stray_key is not None:
            self.eventually(has_alert)
            if self.ask_standby("DEL", self.stray_key):
                self.testbed.log(f"{self.stray_key} has raised an alert")
        since_ms = time.time() * 1000
        self.eventually(lambda: retry_unless(
            (self.check_reports().get("verified_ms") or 0) > since_ms,
            f"the standby is not verified: {self.process.text[-2000:]}"))
        self.stray_keyspace = self.stray_key = None


def check_reports(run):
    run.mirror.check_reports()
    faults = re.findall(r"full backup \d+ (?:differs|has a corrupt).*", run.archive.process.text)
    assert not faults, f"a correct backup was reported as wrong: {faults}"
