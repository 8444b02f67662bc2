#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Runs real servers, clients, observers, operations and faults together. See README.md."""
import argparse
import collections
import concurrent.futures
import contextlib
import gc
import os
import random
import shutil
import signal
import sys
import tempfile
import time
import traceback

TESTS = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
sys.path[1:1] = [os.path.join(TESTS, "matrix"), os.path.join(TESTS, "system")]

import comparisons  # noqa: E402
import disaster  # noqa: E402
import exits  # noqa: E402
import operator_steps  # noqa: E402
import pairs  # noqa: E402
import verification  # noqa: E402
from clients import Clients  # noqa: E402
from cluster import SENNIT  # noqa: E402
from configuration import (PERMANENT_OBSERVERS, Configuration, SoakCluster,  # noqa: E402
                           SoakTestbed, WholePointInTime)
from data_models import REFUSALS, WrongData  # noqa: E402
from exemptions import exempt  # noqa: E402
from faults import FAULTS  # noqa: E402
from observers import OBSERVERS  # noqa: E402
from testbed import PATIENCE_S  # noqa: E402

CLIENT_INTERVAL_S = 0.25
BACKUP_INTERVAL_S = 15
STEPS_PER_ROUND = 10
FAULT_DURATIONS_S = (0.3, 1, 2, 4, 8)
PAUSE_S = (1, 6)  # The range of the time between two faults during one operation.
# A client may get these errors during any fault.
FAULT_ERRORS = set(REFUSALS) - {"FENCED", "LOST", "FULL"} | {"UNCERTAIN", "READONLY"}
LOG_TAIL_LINES = 25
SOAK_OBSERVERS = {o.name: o for o in (WholePointInTime, verification.VerifiedMirror)}


class Run:
    """One run. Each *step* is an operation, a fault, both, or two operations. After each *round*
    of steps, the clients pause, and the cluster and all observers are compared. The run ends with
    a disaster."""

    def __init__(self, seed, directory, preferred=()):
        self.seed, self.directory, self.preferred = seed, directory, preferred
        self.rng = random.Random(seed)  # Only the plan draws from it, so a seed keeps its steps.
        self.configuration = Configuration.choose(self.rng)
        self.counts = collections.Counter()
        self.cluster = self.testbed = self.clients = self.mirror = self.archive = None
        self.observers = {}
        self.chooser = None
        self.reached = set()
        self.has_filled_disk = False  # In the current step.
        self.uncompared = []  # For each step of the round: (pairs, the step's scratch keyspaces)

    def log(self, text):
        """Adds a line to the timeline. The time is in UTC, as in the servers' logs."""
        now = time.time()
        line = f"{time.strftime('%T', time.gmtime(now))}.{int(now % 1 * 1000):03} {text}"
        print(line, flush=True)
        with open(os.path.join(self.directory, "timeline.txt"), "a") as timeline:
            timeline.write(line + "\n")

    def start(self, stack):
        self.log(f"seed {self.seed}, server {SENNIT}, directory {self.directory}")
        self.log(self.configuration)
        self.cluster = stack.enter_context(SoakCluster(self.configuration, self.directory))
        self.chooser = pairs.StepChooser(self.configuration, self.preferred,
                                         self.cluster.unavailable_faults())
        self.cluster.start_servers(self.configuration)
        self.testbed = SoakTestbed(self.cluster, random.Random(self.rng.random()), self.log)
        login = self.testbed.create_client_user() if self.configuration.has_client_user else {}
        for observer_class in OBSERVERS:
            if observer_class.name not in (*PERMANENT_OBSERVERS, *self.configuration.observers):
                continue
            observer_class = SOAK_OBSERVERS.get(observer_class.name, observer_class)
            observer = (Clients(self.testbed, CLIENT_INTERVAL_S, **login)
                        if observer_class is Clients else observer_class(self.testbed))
            stack.callback(self.close_observer, observer.name)
            self.observers[observer.name] = observer
        self.clients, self.mirror = self.observers["clients"], self.observers["mirror"]
        self.archive = self.observers["point_in_time"]
        if "backup" in self.observers:
            self.observers["backup"].interval_s = BACKUP_INTERVAL_S
        self.started = time.time()
        self.checked_ms = self.started * 1000  # When the clients' errors were last checked.

    def close_observer(self, name):
        if name in self.observers:
            self.observers.pop(name).close()

    def run(self, minutes):
        deadline = time.monotonic() + minutes * 60
        while time.monotonic() < deadline:
            # Without any fault in a round, the observers allow no gap and no lost event.
            has_faults = self.rng.random() < 0.8
            self.counts["rounds"] += 1
            self.log(f"round {self.counts['rounds']}, {'with' if has_faults else 'without'} faults")
            stray_rng = random.Random(f"stray {self.seed} {self.counts['rounds']}")
            if stray_rng.random() < 0.5:
                self.counts["stray keys"] += 1
                self.mirror.plant_stray_key(stray_rng)
            for _ in range(STEPS_PER_ROUND):
                if time.monotonic() < deadline:
                    self.step(random.Random(self.rng.random()), has_faults)
            self.log("waiting for the verification of the standby")
            self.mirror.await_verdicts()
            comparisons.compare_everything(self, random.Random(self.rng.random()))
            self.record_compared_pairs()
        disaster.run_disaster(self, random.Random(f"disaster {self.seed}"))
        self.counts["client requests"] = self.clients.acknowledged
        background = self.chooser.background
        self.reached |= pairs.pairs_of(background) | pairs.disaster_pairs(background)
        self.log("\n".join(pairs.describe_unreached(self.chooser.possible_pairs(), self.reached)))

    def record_compared_pairs(self):
        """An observer has not met an operation whose keyspaces were dropped before the check."""
        observers = pairs.features("observer", set(self.observers) - {Clients.name})
        for step_pairs, scratch in self.uncompared:
            was_compared = scratch <= set(self.testbed.scratch)
            self.reached |= {pair for pair in step_pairs
                             if was_compared or pair.isdisjoint(observers)}
        self.uncompared.clear()

    def record_step(self, operation, mode, fault, scratch=()):
        step = pairs.Step(operation, mode, fault)
        self.uncompared.append((step.pairs(self.chooser.background), set(scratch)))

    def step(self, rng, has_faults):
        operation, mode, fault, second = self.chooser.choose(rng, has_faults)
        old_scratch = set(self.testbed.scratch)

        def keyspace_in(mode):
            return rng.choice([k for k in self.testbed.keyspaces.values() if k.mode == mode])
        if second is not None:
            second_mode = rng.choice([other for other in second.modes if other != mode])
            self.operate_concurrently([(operation, keyspace_in(mode)),
                                       (second, keyspace_in(second_mode))])
        elif fault is None:
            self.operate(operation, keyspace_in(mode))
        elif operation is None:
            self.inject(fault, rng.choice(self.testbed.members), rng)
            self.recover(allows_errors=fault.hits_servers and fault.name != "change_stored_byte")
        else:
            self.operate_during_fault(operation, keyspace_in(mode), fault, rng)
        if operation is not None:
            self.record_step(operation, mode, None, set(self.testbed.scratch) - old_scratch)
        self.has_filled_disk = False
        comparisons.compare_running_mirror(self)
        verification.check_reports(self)
        # The garbage collector pauses the proxy too, so keep the growing history out of its scans.
        gc.collect()
        gc.freeze()

    def count_operation(self, operation, counter):
        self.counts[counter] += 1
        if operation.name == "force_failover":
            self.counts["forced failovers"] += 1

    def operate(self, operation, keyspace):
        self.log(f"operation {operation.name} in {keyspace.name}")
        self.count_operation(operation, "operations")
        operation.run(self.testbed, keyspace)
        self.recover(allows_errors=not operation.is_planned)

    def operate_concurrently(self, tasks):
        """An operation may fail if the other one stops a server or moves a replica. It must then
        succeed when the operator repeats it."""
        self.log("operations " + " and ".join(f"{o.name} in {k.name}" for o, k in tasks))
        self.counts["pairs of operations"] += 1
        self.counts["forced failovers"] += any(o.name == "force_failover" for o, _ in tasks)
        stoppers = {o.name for o, _ in tasks if o.name in operator_steps.STOP_A_SERVER}
        failed = []
        for task, error in zip(tasks, operator_steps.run_concurrently(self.testbed, tasks)):
            if error is None:
                continue
            is_refused = operator_steps.REPLICA_HAS_MOVED.search(str(error))
            if not (is_refused or stoppers - {task[0].name}):
                raise error
            self.note_interruption(error)
            failed.append(task)
        if failed:
            operator_steps.clean_up(self.testbed)
        self.recover(allows_errors=not all(o.is_planned for o, _ in tasks))
        for task in failed:
            self.operate(*task)
        self.reached |= pairs.pairs_of(f"operation {o.name}" for o, _ in tasks)

    def note_interruption(self, error):
        """Raises the error of an operation unless an interruption can cause it."""
        if isinstance(error, WrongData) or not isinstance(error, operator_steps.INTERRUPTIONS):
            raise error
        self.log(f"the operation was interrupted: {error!r:.300}")
        self.counts["interrupted operations"] += 1

    def inject(self, fault, victim, rng, on_begin=lambda: None):
        duration_s = rng.choice(FAULT_DURATIONS_S)
        self.log(f"fault {fault.name} at {victim.name} for {duration_s} s")
        self.counts["faults"] += 1
        self.has_filled_disk |= fault.causes_full
        since_ms = self.testbed.note_fault()
        with fault.inject(self, victim, rng):
            on_begin()
            time.sleep(duration_s)
        self.testbed.note_fault(since_ms)
        self.log(f"fault {fault.name} has ended")
        self.record_step(None, None, fault)

    def operate_during_fault(self, operation, keyspace, fault, rng):
        """The operation may fail. It must then succeed when the operator repeats it."""
        self.log(f"operation {operation.name} in {keyspace.name}, with a fault")
        self.count_operation(operation, "operations with a fault")
        has_many = operation.name in operator_steps.MANY_FAULTS
        running = None

        def start():
            nonlocal running
            running = running or executor.submit(operation.run, self.testbed, keyspace)

        def hit(fault):
            def on_begin():
                start()
                if not running.done():
                    self.reached.add(frozenset((f"operation {operation.name}",
                                                f"fault {fault.name}")))
            victim = operator_steps.choose_victim(self.testbed, operation, rng)
            self.inject(fault, victim, rng, on_begin)
        with concurrent.futures.ThreadPoolExecutor(1) as executor:
            # A short operation meets only a fault that has begun earlier.
            if not fault.needs_idle_operator and (has_many or rng.random() < 0.7):
                n_cycles = self.testbed.mode_cycles
                start()
                while has_many and self.testbed.mode_cycles == n_cycles and not running.done():
                    time.sleep(0.1)  # A fault would interrupt the preparation.
                time.sleep(rng.choice((0.1, 0.5, 3)) * rng.random())
            hit(fault)
            while has_many and not concurrent.futures.wait([running], rng.uniform(*PAUSE_S)).done:
                hit(self.chooser.choose_further_fault(rng))
            error = running.exception()
        if error is None:
            is_planned = operation.is_planned and not fault.hits_servers and not has_many
            return self.recover(allows_errors=not is_planned)
        self.note_interruption(error)
        # An UNCERTAIN command may take effect only when the metadata has a leader again.
        for _ in range(2):
            operator_steps.clean_up(self.testbed)
            self.recover(allows_errors=True)
        self.operate(operation, keyspace)

    def recover(self, allows_errors):
        """Waits until the cluster is healthy and serves every client, and judges their errors."""
        self.check_processes()
        self.testbed.wait_healthy()
        self.clients.wait_progress(2, PATIENCE_S)
        self.check_processes()
        if allows_errors:
            self.testbed.note_fault(self.checked_ms)
        self.check_errors(FAULT_ERRORS if allows_errors else ())

    def check_errors(self, allowed):
        errors = self.clients.take_errors()
        while exempt("soak_errors_after_stall", self.cluster.stalls):
            self.log(f"the busy machine stalled all links for {self.cluster.stalls.pop():.1f} s")
            self.counts["stalls"] += 1
            self.testbed.note_fault(self.checked_ms)
            allowed = FAULT_ERRORS
        restarts = sum(server.log_text().count("restarting to repair the store")
                       for server in self.testbed.damaged)
        if exempt("soak_errors_after_late_repair", restarts > self.counts["restarts for a repair"]):
            self.counts["restarts for a repair"] = restarts
            self.testbed.note_fault(self.checked_ms)
            allowed = FAULT_ERRORS
        self.checked_ms = time.time() * 1000
        if errors:
            self.log(f"client errors: {dict(collections.Counter(e.reply.code for e in errors))}")
            with open(os.path.join(self.directory, "client-errors.txt"), "a") as file:
                file.writelines(f"{error}\n" for error in errors)
        if self.has_filled_disk:
            allowed = {*allowed, "FULL"}
        if exempt("soak_lost_after_force", self.counts["forced failovers"]):
            allowed = {*allowed, "LOST"}
        wrong = [str(error) for error in errors if error.reply.code not in allowed]
        assert not wrong, "clients got errors that this step must not cause:\n" + "\n".join(wrong)

    def check_processes(self, servers=None):
        """Checks that the tools are running, and the given servers or else all members."""
        problems = exits.take_unexpected()
        assert not problems, "\n".join(problems)
        for server in self.testbed.members if servers is None else servers:
            assert server.is_running, f"{server.name} has exited with {server.process.returncode}"
        for process in (self.mirror.process, self.archive.process):
            assert not process.has_ended, f"{process.command} has exited: {process.text[-2000:]}"

    def report_failure(self):
        """Logs the error and the state, while the processes still run."""
        self.log(f"FAILED\n{traceback.format_exc()}")
        if self.cluster is not None:
            self.cluster.keeps_data = True
        if self.clients is not None:
            for text in (*self.clients.violations, *self.clients.take_errors()[-20:]):
                self.log(f"client: {text}")
            for name, observer in (("mirror", self.mirror), ("backup", self.archive)):
                with open(os.path.join(self.directory, f"follower-{name}.log"), "w") as file:
                    file.write(observer.process.text)
        for server in self.cluster.servers if self.cluster else ():
            code = server.process and server.process.poll()
            tail = "\n".join(server.log_text().splitlines()[-LOG_TAIL_LINES:])
            print(f"---- {server.name}, exit code {code}\n{tail}")
        with contextlib.suppress(Exception):
            self.log(self.testbed.cli("status").stdout)
            with open(os.path.join(self.directory, "status.json"), "w") as file:
                file.write(self.testbed.cli("status", "--json").stdout)


def soak(seed, minutes, preferred=()):
    """Returns whether the run has passed. A failed run keeps its directory."""
    run = Run(seed, tempfile.mkdtemp(prefix=f"sennit-soak-{seed}-"), preferred)
    with contextlib.ExitStack() as stack:
        try:
            run.start(stack)
            run.run(minutes)
        except (Exception, KeyboardInterrupt):
            run.report_failure()
            print(f"seed {seed} failed; the timeline, logs and data are in {run.directory}")
            return False
        counts = ", ".join(f"{count} {name}" for name, count in run.counts.items())
        run.log(f"seed {seed} passed in {(time.time() - run.started) / 60:.1f} minutes: {counts}")
    shutil.rmtree(run.directory)
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--minutes", type=float, default=10, help="no step starts after this time")
    parser.add_argument("--operation", action="append", default=[], metavar="NAME",
                        choices=[operation.name for operation in operator_steps.OPERATIONS],
                        help="prefer this operation to all others, and give it the faults")
    parser.add_argument("--fault", action="append", default=[], metavar="NAME",
                        choices=[fault.name for fault in FAULTS],
                        help="prefer this fault to all others, and give it an operation")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Stops the servers, as Ctrl-C does.
    return 0 if soak(args.seed, args.minutes, args.operation + args.fault) else 1


if __name__ == "__main__":
    sys.exit(main())
