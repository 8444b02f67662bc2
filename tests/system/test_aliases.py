# SPDX-License-Identifier: Apache-2.0
"""Renamed settings and INFO fields work under both their standard name and their old name."""
import pytest

from cluster import run, wait_until
from wire import table, text

SETTINGS = [("disconnect-on-outage", "hang-up", "yes", "no"),
            ("memtable-bytes-max", "table-bytes-max", "33554432", "67108864"),
            ("read-cache-bytes-max", "kept-bytes-max", "1048576", "2097152")]

FIELDS = {
    "memtable_bytes": "table_bytes",
    "loop_iterations": "loop_turns",
    **{f"loop_iterations_{span}": f"loop_turns_{span}"
       for span in ("100us", "1ms", "10ms", "100ms", "longer")},
    "shards_idle": "shards_silent",
    "idle_heartbeat_mismatches": "silence_doubted",
    "idle_heartbeat_timeouts": "silence_broken",
    "multi_shards": "sites",
    "multi_replica0": "site0",
    "tombstones": "to_forget",
    "tombstones_oldest_ms": "to_forget_ms",
    "tombstones_waiting_for": "to_forget_waits_for",
    "paxos_slots_owned": "paxos_buckets",
    "paxos_ballot_conflicts": "paxos_duels",
    "paxos_ballot_conflicts_minute": "paxos_duels_minute",
    "paxos_read_retries": "paxos_reads_again",
}


def config(server, pattern):
    return {text(k): text(v) for k, v in table(server.ask("CONFIG", "GET", pattern)).items()}


def info_lines(server, *sections):
    return text(server.ask("INFO", *sections)).splitlines()


def fields(lines):
    return dict(line.split(":", 1) for line in lines if ":" in line)


def test_config_get_and_set_accept_both_names(make_cluster):
    server = make_cluster(1)[0]
    for new, old, first, second in SETTINGS:
        for name, value in ((old, first), (new, second)):
            assert server.ask("CONFIG", "SET", name, value) == "OK"
            assert config(server, new) == {new: value}
            assert config(server, old) == {old: value}
            assert config(server, old[:4] + "*")[old] == value
            everything = config(server, "*")
            assert everything[new] == everything[old] == value


@pytest.mark.parametrize("name", ["disconnect-on-outage", "hang-up"])
@pytest.mark.parametrize("source", ["flag", "file"])
def test_flags_and_config_files_accept_both_names(make_cluster, tmp_path, name, source):
    path = tmp_path / "sennit.conf"
    path.write_text(f"{name} = yes\n")
    args = [f"--{name}", "yes"] if source == "flag" else ["--config", path]
    server = make_cluster(1, args=args)[0]
    assert config(server, "disconnect-on-outage") == {"disconnect-on-outage": "yes"}


def test_help_shows_only_the_standard_name():
    usage = run("server", "--help-all").stdout
    assert "--disconnect-on-outage" in usage and "hang-up" not in usage


def test_info_prints_both_names(make_cluster):
    server = make_cluster(2)[0]
    assert server.ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    wait_until(lambda: "multi_replica0" in fields(info_lines(server)), 20)
    info = fields(info_lines(server))
    for new, old in FIELDS.items():
        assert info[new] == info[old], new

    by_new, by_old = info_lines(server, "multi"), info_lines(server, "sites")
    assert (by_new[0], by_old[0]) == ("# Multi", "# Sites")
    assert "# Sites" in info_lines(server, "default")
    assert fields(by_new).keys() == fields(by_old).keys()
