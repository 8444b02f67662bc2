# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/metrics.md."""
from page import code, count, print_page, rows, sentence, table

INTRODUCTION = f"""
`GET /metrics` reports the state of one server in the Prometheus text format.
[Monitoring](../operations/monitor.md) explains how to collect the metrics and which to watch.

- Times are in seconds and sizes in bytes. A value that is not known is absent.
- A counter starts from 0 when the server starts. CONFIG RESETSTAT does not change it.
- Every histogram has the same 18 buckets, which double from 0.00005 to 6.5536 seconds, and `+Inf`.
- Disk sizes, descriptor counts and virtual memory are measured every
  {count("host/os/usage.c", "MEASURE_INTERVAL_S")} seconds. They are absent if the disk has not
  responded for {count("host/os/usage.c", "STALE_AFTER_S")} seconds.
- In a label value, a control character or a byte that is not UTF-8 appears as text such as `\\xff`.
"""

LABELS_MAX = count("context/keyspace_stats.h", "KEYSPACE_LABELS_MAX")

KEYSPACES = f"""
## Keyspaces

The label `keyspace` is the name of a keyspace, or one of the values below. The metrics of a dropped
keyspace disappear.

| Value | Meaning |
| --- | --- |
| `(other)` | All keyspaces except the {LABELS_MAX} oldest, together. |
| `(meta)` | The meta shard, which stores the cluster metadata. Only for elections and health. |
| `(none)` | Errors of commands that access no keyspace, such as AUTH or an unknown command. |

The server that the client is connected to counts a request, even if another server executes it.

| Request | Counts as |
| --- | --- |
| A command with keys | One read or write in the keyspace of its first key. |
| MULTI to EXEC | One request in the keyspace of the last key. It is a write if any command is. |
| A script or function | One write, or one read for EVAL_RO, EVALSHA_RO and FCALL_RO. |
| SCAN, KEYS, DBSIZE, FLUSHALL | One request in `default`, or in the selected database's keyspace. |
| LOCK ACQUIRE with WAIT | No duration, because the wait for the lock is part of it. Errors count. |
"""

HEADER = ["Metric", "Type", "Labels", "Description"]


def metric(name: str, kind: str, labels: str, description: str) -> list[str]:
    return [code(name), kind.lower(), ", ".join(code(x) for x in labels.split(",") if x),
            sentence(description)]


print_page(
    "Metrics", "src/admin/stat.def", INTRODUCTION, KEYSPACES,
    table(HEADER, (metric(name, kind, f"keyspace,{labels}", text)
                   for name, kind, labels, text in rows("keyspace-metric"))),
    "## Server", table(HEADER, (metric(*row) for row in rows("metric"))),
    "## Metrics that are also INFO fields",
    table(["Metric", "Type", "[INFO field](info.md)", "Description"],
          (metric(*row) for row in rows("export"))))
