# SPDX-License-Identifier: Apache-2.0
"""Prints docs/reference/info.md."""
import re

from page import bullets, code, print_page, rows, sentence

INTRODUCTION = """
`INFO [section ...]` reports the state of the server that receives the command. A field whose value
is not known is omitted. Counters start from 0 when the server starts, and CONFIG RESETSTAT resets
most of them. A name in parentheses is the [metric](metrics.md) that reports the same quantity.
"""

# Fields that mean the same as in Redis. The page lists them without a description.
AS_IN_REDIS = re.compile(r"""
    redis_version | os | arch_bits | process_id | run_id | tcp_port | uptime_in_\w+ | config_file
    | (connected|tracking|blocked|evicted)_clients | cluster_connections | maxclients
    | client_recent_\w+ | paused_\w+ | used_memory\w* | mem_(fragmentation_ratio|allocator)
    | total_\w+ | maxmemory(_human)? | loading | client_output_buffer_limit_disconnections
    | tracking_total_keys | pubsub\w+ | rejected_connections | acl_access_denied_\w+
    | instantaneous_\w+ | (expired|evicted)_keys | keyspace_(hits|misses) | lazyfreed_objects
    | master_(host|port|link_status|last_io_seconds_ago|sync_in_progress) | connected_slaves
    | slave(0|_repl_offset|_priority)? | used_cpu_\w+ | cmdstat_ | errorstat_
    | latency_percentiles_usec_""", re.X)

# Fields that share one description, because they differ only in a part of their name.
FAMILIES = {
    r"loop_iterations\w*": "Event loop iterations, in total and by duration.",
    r"conflicts_\w+": "Number of concurrent writes that were resolved, for each value of the "
                      "keyspace option CONFLICT.",
    r"tls_\w+_serial": "Serial numbers of the server's certificates, in hexadecimal.",
    r"tls_\w*authorities": "Number of trusted certificate authorities.",
    r"tls_\w+_expiry_timestamp_seconds": "Unix time at which the first certificate in each file "
                                         "expires.",
    r"tls_\w+_renewal_timestamp_seconds": "Unix time after which the certificate in each file is "
                                          "overdue for renewal.",
    r"tls_(clients|peers)_\w+": "Number of open connections with and without TLS.",
    r"tls_failures_\w+": "Failed TLS connections, by cause. `certificate` means that this server "
                         "refused the other side's certificate. `rejected` means that the other "
                         "side refused this server's certificate.",
    r"(password|cluster_secret)_reload_error": "Why the password files or cluster secret files "
                                               "cannot be reloaded. The previous secrets stay in "
                                               "use.",
    r"(backup_to|mirror_from)_pid": "Process id of the backup job (`backup-to`) or standby job "
                                    "(`mirror-from`), on the server that runs the job.",
    r"(backup_to|mirror_from)_fingerprint": "Hash of the settings of the backup or standby job. "
                                            "The hash must be equal on all servers.",
}

SECTION_NOTES = {"Multi": "These fields describe MODE multi. `INFO multi` prints them under the "
                          "heading `# Multi`. Other forms of INFO use the heading `# Sites`."}

metrics = {field: metric for metric, _, field, _ in rows("export")}


def label(name: str, kind: str) -> str:
    if kind == "LINES":
        return code(name.rstrip("0") + "...")
    return code(name) + (f" ({code(metrics[name])})" if name in metrics else "")


def section(title: str, omitted: str) -> str:
    redis: list[str] = []
    described: dict[str, list[str]] = {}
    for of, name, kind, _, text in rows("stat"):
        if of == title and AS_IN_REDIS.fullmatch(name):
            redis.append(label(name, kind))
        elif of == title:
            shared = (FAMILIES[family] for family in FAMILIES if re.fullmatch(family, name))
            described.setdefault(next(shared, sentence(text)), []).append(label(name, kind))
    parts = [f"## {title}", SECTION_NOTES.get(title),
             omitted == "yes" and "INFO without arguments omits this section.",
             redis and f"As in Redis: {', '.join(redis)}.",
             bullets(f"{', '.join(names)}: {text}" for text, names in described.items())]
    return "\n\n".join(part for part in parts if part)


print_page("INFO fields", "src/admin/stat.def", INTRODUCTION,
           *(section(*row) for row in rows("section")))
