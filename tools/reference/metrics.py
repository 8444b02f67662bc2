# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/metrics.md."""
from page import bullets, code, count, print_page, rows, sentence

INTRODUCTION = """
`GET /metrics` reports the state of one server in the Prometheus text format.
[Monitoring](../operations/monitor.md) explains which metrics to watch. The metrics that are also
INFO fields, such as those for memory, disks and connections, are listed with the
[INFO fields](info.md).

Names that end in `_total` are counters, which CONFIG RESETSTAT does not change. Names that end in
`_duration_seconds` are histograms, whose buckets double from 0.00005 to 6.5536 seconds. The other
metrics are gauges. A metric is omitted while its value is not known.
"""

LABELS_MAX = count("context/keyspace_stats.h", "KEYSPACE_LABELS_MAX")

KEYSPACES = f"""
## Keyspaces

Each metric in this section also has the label `keyspace`. The {LABELS_MAX} oldest keyspaces appear
under their names, and all others together under `(other)`. The value `(meta)` is the cluster
metadata, and `(none)` covers commands without a keyspace.

A request is counted on the server that the client is connected to. A command is counted under the
keyspace of its first key. A transaction is counted once, under the keyspace of its last key. A
script counts as a write unless it is called with an `_RO` command.
"""


def metric(name: str, kind: str, labels: str, description: str) -> str:
    selector = "{" + labels.replace(" ", "") + "}" if labels else ""
    return f"{code(name + selector)}: {sentence(description)}"


for name, kind, *_ in rows("keyspace-metric") + rows("metric") + rows("export"):
    implied = ("COUNTER" if name.endswith("_total")
               else "HISTOGRAM" if name.endswith("_duration_seconds") else "GAUGE")
    assert kind.upper() == implied, f"the name {name} does not show that the metric is a {kind}"
print_page("Metrics", "src/admin/status/metric.def and src/admin/stat.def", INTRODUCTION,
           KEYSPACES, bullets(metric(*row) for row in rows("keyspace-metric")),
           "## Server", bullets(metric(*row) for row in rows("metric")))
