# SPDX-License-Identifier: Apache-2.0
"""The pairs of features that meet in a run, and the reasons why the other pairs never meet.

A *feature* is a kind and a value, such as "operation reshard", "fault kill", "mode multi",
"observer audit" or "tls mutual". A *pair* is a frozenset of two features.
"""
import collections
import fnmatch
import itertools

from configuration import CHOICES, OTHER_OBSERVERS, PERMANENT_OBSERVERS
from faults import FAULTS
from operator_steps import FREQUENT, OPERATIONS, STOP_A_SERVER, USE_SCRATCH
from testbed import MODES


def features(kind, names):
    return [f"{kind} {name}" for name in names]


DISASTER = "fault disaster"
FEATURES = [*(feature for kind, values in CHOICES.items()
              for feature in features(kind, dict.fromkeys(values))),
            *features("observer", (*PERMANENT_OBSERVERS, *OTHER_OBSERVERS)),
            *features("mode", MODES), *features("operation", (o.name for o in OPERATIONS)),
            *features("fault", (fault.name for fault in FAULTS)), DISASTER]
CLOSED_BEFORE_DISASTER = features("observer", ("feed", *OTHER_OBSERVERS))
BREAK_A_REPLICA = features("operation", (*STOP_A_SERVER, "repair"))

# No feature of the first list meets one of the second list. Never add a row because a pair fails.
APART = [
    *(([f"{kind} *"], [f"{kind} *"], "A run has one value of each setting.") for kind in CHOICES),
    *(([f"operation {operation.name}"], [f"mode {mode}"], reason)
      for operation in OPERATIONS for mode, reason in operation.why_not.items()),
    (features("operation", USE_SCRATCH), features("operation", (*USE_SCRATCH, "expire")),
     "One operation drops the scratch keyspaces while the other waits until they are observed."),
    (BREAK_A_REPLICA, BREAK_A_REPLICA, "Three replicas tolerate one fault at a time."),
    (["operation lock"], ["operation attach"], "Both need the only keyspace in MODE raft."),
    (["operation drain"], ["operation alter"], "REPLICAS 4 needs all servers of most clusters."),
    (["operation drain"], ["operation replace"], "Both may choose the same server."),
    (["operation repair"], features("operation", (*USE_SCRATCH, "alter", "reshard", "drain")),
     "The cluster may move the corrupt replica away before the check. change_stored_byte meets "
     "these operations instead."),
    (["fault *"], ["fault *"],
     "Three replicas tolerate one fault at a time. Only the disaster hits tools and servers."),
    (["operation force_failover"],
     features("fault", (fault.name for fault in FAULTS if fault.hits_servers)),
     "After a second failure, FORCE may discard acknowledged writes."),
    (["operation repair", "operation damage_store"],
     ["fault change_log_byte", "fault change_stored_byte", "fault corrupt_store_file",
      "fault change_table_byte", "fault change_manifest_byte"],
     "Two corrupt replicas may hold the only copies of a write."),
    (["operation replace"], ["fault kill_all"],
     "The replacement of an unreachable server loses its latest writes in MODE multi."),
    (["operation restart", "operation damage_store"], ["fault kill_all"],
     "Both stop and start the same server."),
    ([DISASTER], ["operation *"],
     "The standby is compared with the keyspaces and users from before the disaster."),
    ([DISASTER], CLOSED_BEFORE_DISASTER, "These observers compare with a running cluster."),
]


def why_apart(first, second):
    """Returns the reason why two features never meet, or None."""
    def matches(feature, patterns):
        return any(fnmatch.fnmatchcase(feature, pattern) for pattern in patterns)
    return next((reason for left, right, reason in APART
                 for a, b in ((first, second), (second, first))
                 if matches(a, left) and matches(b, right)), None)


def pairs_of(together):
    return set(map(frozenset, itertools.combinations(together, 2)))


class Step(collections.namedtuple("Step", "operation mode fault second", defaults=[None])):
    """An operation in the keyspace of a mode, a fault, or both. A missing part is None.

    Instead of a fault, the operation may meet a second operation in another mode's keyspace."""

    @property
    def parts(self):
        return {name: part for name in ("operation", "fault", "second")
                if (part := getattr(self, name))}

    def pairs(self, background):
        """Returns the pairs that the step adds to those of the features in `background`."""
        found, fault = set(), [f"fault {self.fault.name}"] if self.fault else []
        for feature in fault:
            found |= {frozenset((feature, other)) for other in background}
        if self.operation:
            others = [feature for feature in background if not feature.startswith("mode ")]
            others += [f"operation {self.second.name}"] if self.second else []
            found |= {frozenset((f"operation {self.operation.name}", other))
                      for other in (*others, f"mode {self.mode}", *fault)}
        return found


# Each kind of step is a tuple of the parts that the step has.
KINDS_WITHOUT_FAULT = [("operation",), ("operation", "second")]
KINDS = [*KINDS_WITHOUT_FAULT, ("fault",), ("operation", "fault"), ("operation", "fault")]
STEPS = [Step(None, None, fault) for fault in FAULTS] + [
    Step(operation, mode, fault) for operation in OPERATIONS for fault in (None, *FAULTS)
    if not fault or not why_apart(f"operation {operation.name}", f"fault {fault.name}")
    for mode in operation.modes] + [
    Step(operation, mode, None, second)
    for operation, second in itertools.combinations(OPERATIONS, 2)
    if not why_apart(f"operation {operation.name}", f"operation {second.name}")
    for mode in operation.modes if set(second.modes) - {mode}]


def background_of(configuration):
    """Returns the features that last for a whole run. Clients write in every mode."""
    return [*(f"{kind} {getattr(configuration, kind)}" for kind in CHOICES),
            *features("observer", (*PERMANENT_OBSERVERS, *configuration.observers)),
            *features("mode", MODES)]


def disaster_pairs(background):
    return {frozenset((DISASTER, other))
            for other in background if other not in CLOSED_BEFORE_DISASTER}


class StepChooser:
    """Draws the steps of one run. It prefers the steps with the most pairs that are still new.

    `preferred` has names of operations and faults, which then replace all others of their kind.
    """

    def __init__(self, configuration, preferred=(), unavailable_faults=()):
        self.background = background_of(configuration)
        self.preferred = set(preferred)
        self.steps = collections.defaultdict(list)  # kind -> [(step, its pairs)]
        for step in STEPS:
            if not step.fault or step.fault.name not in unavailable_faults:
                self.steps[tuple(step.parts)].append((step, step.pairs(self.background)))
        self.drawn = set()

    def possible_pairs(self):
        """Returns the pairs that an endless run would reach."""
        return pairs_of(self.background).union(
            disaster_pairs(self.background),
            *(pairs for steps in self.steps.values() for _, pairs in steps))

    def choose(self, rng, has_faults):
        kind = rng.choice(KINDS_WITHOUT_FAULT if not has_faults else
                          [("operation", "fault")] if self.preferred else KINDS)
        scored = [((sum(part.name in self.preferred for part in (s.operation, s.fault) if part),
                    len(pairs - self.drawn)), s, pairs) for s, pairs in self.steps[kind]
                  if has_faults or all(part.is_planned for part in s.parts.values())]
        best = max(score for score, _, _ in scored)
        choices = [(step, pairs) for score, step, pairs in scored if score == best]
        (step, pairs), = rng.choices(choices, [weight_of(step) for step, _ in choices])
        self.drawn |= pairs
        return step

    def choose_further_fault(self, rng):
        """Returns a fault that can begin while an operation is running."""
        faults = [step.fault for step, _ in self.steps[("fault",)]
                  if not step.fault.needs_idle_operator]
        return rng.choices(faults, [fault.weight for fault in faults])[0]


def weight_of(step):
    weight = step.fault.weight if step.fault else 1
    if step.operation:
        weight *= (3 if step.operation.name in FREQUENT else 1) / len(step.operation.modes)
    return weight


def describe_unreached(possible, reached):
    """Returns lines that name each possible pair that a run has not reached."""
    used, missed = set().union(*reached), possible - reached
    lines = [f"reached {len(possible & reached)} of this configuration's {len(possible)} pairs",
             "never used, and so in no pair: " + ", ".join(f for f in FEATURES if f not in used)]
    for at, feature in enumerate(FEATURES):
        others = [other for other in FEATURES[:at] if {feature, other} <= used
                  and frozenset((feature, other)) in missed]
        if others:
            lines.append(f"{feature} did not meet: {', '.join(others)}")
    return lines
