/* SPDX-License-Identifier: Apache-2.0 */
/* The result of one simulator run.
 *
 * Each run has a separate process, so a crash or an endless loop in the code under test
 * is reported like any other failure. The run writes the report as one struct to
 * REPORT_FD. If that descriptor is not open, the failure text goes to stderr. */
#pragma once

#include <stdint.h>

enum { REPORT_FD = 3, REPORT_TEXT_MAX = 6000 };

/* A mark is a coverage counter, which counts how often an event happens in a run. Each
 * test plan lists the marks that must be above 0 for at least one seed. If a listed mark
 * stays 0 for all seeds, the faults are too mild or a code path is dead. */
#define MARKS                                                                                      \
    MARK(ops_completed, "operations that got a result")                                            \
    MARK(ops_rejected, "operations rejected and not applied")                                      \
    MARK(ops_unknown, "operations of unknown outcome")                                             \
    MARK(elections, "leaders elected")                                                             \
    MARK(epochs, "epochs begun by FORCE or recovery")                                              \
    MARK(forced_failovers, "FAILOVER FORCE commands that lost nothing")                            \
    MARK(lossy_forced_failovers, "FAILOVER FORCE commands that may have lost writes")              \
    MARK(restarts, "processes restarted")                                                          \
    MARK(kills, "processes killed")                                                                \
    MARK(power_cuts, "machines that lost power")                                                   \
    MARK(writes_lost, "unsynced writes lost entirely")                                             \
    MARK(writes_torn, "unsynced writes torn")                                                      \
    MARK(torn_tails, "torn WAL tails truncated at startup")                                        \
    MARK(stale_wal_records, "restarts with a stale record after the WAL's end")                    \
    MARK(fetches, "records fetched from disk")                                                     \
    MARK(bit_flips, "bits flipped on disk")                                                        \
    MARK(logs_needing_repair, "replicas whose log needed repair")                                  \
    MARK(logs_repaired, "replicas whose log was repaired")                                         \
    MARK(unsynced_power_losses, "replicas that lost power with unsynced writes")                   \
    MARK(rollbacks, "times that entries were saved in rollback/")                                  \
    MARK(waits_confirmed, "writes that WAIT or WAITAOF confirmed")                                 \
    MARK(memory_pressure, "times that a server was near its memory limit")                         \
    MARK(probes_rejected, "probes rejected for lack of a leader or majority")                      \
    MARK(wait_returned_zero, "times that WAIT returned 0 after UNCERTAIN")                         \
    MARK(wait_lost, "times that WAIT reported a lost write")                                       \
    MARK(acked_rollbacks, "acknowledged writes found in rollback/")                                \
    MARK(incomplete_rollbacks, "discarded replicas not fully saved in rollback/")                  \
    MARK(divergences, "records changed without a checksum error")                                  \
    MARK(data_repairs, "corrupt or diverged replicas repaired")                                    \
    MARK(data_checks, "KEYSPACE CHECK commands that got a result")                                 \
    MARK(hidden_records, "stored records that disappeared")                                        \
    MARK(recounts, "runs in which an intact replica corrected its key count")                      \
    MARK(sole_replica_writes, "writes that only a withdrawn replica received")                     \
    MARK(halted_members, "replicas halted while their shard had two members")                      \
    MARK(evictions, "keys evicted")                                                                \
    MARK(evict_comparisons, "runs that checked the choice of victims among shards")                \
    MARK(evict_waits, "writes that waited for eviction")                                           \
    MARK(evict_refusals, "writes refused with OOM")                                                \
    MARK(size_recounts, "data sizes compared with a recount")                                      \
    MARK(evict_invalidations, "cached keys invalidated after an eviction")                         \
    MARK(wal_zeroed_ends, "ends of the WAL zeroed")                                                \
    MARK(wal_truncations, "WAL files truncated")                                                   \
    MARK(read_errors, "disk reads that failed")                                                    \
    MARK(engine_errors, "storage engine commits that failed")                                      \
    MARK(sync_errors, "syncs that failed")                                                         \
    MARK(exits, "processes that exited by themselves")                                             \
    MARK(transient_write_errors, "disk writes that got a transient error")                         \
    MARK(permanent_write_errors, "disk writes that got a permanent error")                         \
    MARK(segment_create_errors, "WAL segments not created: disk full")                             \
    MARK(snapshots, "snapshots installed")                                                         \
    MARK(checkpoints, "checkpoints written")                                                       \
    MARK(partial_checkpoints, "checkpoints that a crash left half written")                        \
    MARK(links_cut, "links cut")                                                                   \
    MARK(connections_broken, "connections broken")                                                 \
    MARK(frames_dropped, "frames dropped")                                                         \
    MARK(frames_duplicated, "frames duplicated")                                                   \
    MARK(bulk_writes, "large writes acknowledged over a slow link")                                \
    MARK(frames_reordered, "frames reordered")                                                     \
    MARK(pauses, "processes paused")                                                               \
    MARK(full_rebuilds, "replicas rebuilt because of a full disk")                                 \
    MARK(disk_failovers, "checks of a server with a failed disk")                                  \
    MARK(disk_stalls, "disk stalls")                                                               \
    MARK(clock_changes, "clocks changed")                                                          \
    MARK(stops, "processes asked to stop")                                                         \
    MARK(failovers, "planned leadership transfers")                                                \
    MARK(triggered_faults, "faults triggered by an event")                                         \
    MARK(secret_rotations, "rotations of the cluster secret")                                      \
    MARK(secret_mismatches, "checks of two servers without a common secret")                       \
    MARK(wrong_secrets, "servers started with a wrong secret")                                     \
    MARK(upgrades, "servers upgraded")                                                             \
    MARK(disk_rollbacks, "disks restored from an older image")                                     \
    MARK(downgrades, "servers downgraded")                                                         \
    MARK(feature_level_raises, "feature levels raised")                                            \
    MARK(old_version_exits, "servers that exited because their version was too old")               \
    MARK(joins, "servers joined")                                                                  \
    MARK(server_commands, "SERVER commands accepted")                                              \
    MARK(removed_server_exits, "servers that exited because they were removed")                    \
    MARK(survivors_recovered, "survivors recovered as a one-server cluster")                       \
    MARK(acked_writes_lost, "acknowledged writes lost with the majority")                          \
    MARK(recoveries_interrupted, "recoveries interrupted")                                         \
    MARK(excluded_member_exits, "old members that exited after a recovery without them")           \
    MARK(replaced_server_returns, "servers that returned after all their replicas moved")          \
    MARK(lost_disk_rejoins, "servers that rejoined after losing their disk")                       \
    MARK(cluster_inits, "clusters created by SERVER INIT")                                         \
    MARK(bootstrap_disk_losses, "disks lost while the cluster was forming")                        \
    MARK(bootstrap_restarts, "forming clusters that the operator discarded")                       \
    MARK(joins_rejected, "iterations of an empty server that the cluster refused")                 \
    MARK(config_changes, "membership changes")                                                     \
    MARK(idle_transitions, "replicas that became idle")                                            \
    MARK(idle_wakeups, "idle replicas that woke")                                                  \
    MARK(election_wakeups, "idle replicas that woke to elect a new leader")                        \
    MARK(transactions, "transactions committed")                                                   \
    MARK(watch_aborts, "transactions aborted by WATCH")                                            \
    MARK(exec_steps_skipped, "commands skipped after a failed step of EXEC")                       \
    MARK(keyspaces_created, "keyspaces created while their key was in use")                        \
    MARK(keyspaces_refused, "keyspaces rejected because a key had their prefix")                   \
    MARK(keyspaces_dropped, "keyspaces dropped")                                                   \
    MARK(cutovers, "reshardings that reached their cutover")                                       \
    MARK(mode_cycles, "runs with all twelve changes of mode")                                      \
    MARK(splits, "cutovers to more shards")                                                        \
    MARK(merges, "cutovers to fewer shards")                                                       \
    MARK(adoptions, "cutovers of ADOPT")                                                           \
    MARK(rounds_abandoned, "sealing rounds abandoned")                                             \
    MARK(attempts_restarted, "reshardings restarted")                                              \
    MARK(copies_resumed, "copies that a source's new leader continued")                            \
    MARK(cancellations, "reshardings cancelled")                                                   \
    MARK(prefixes_reopened, "adopted prefixes that returned to default")                           \
    MARK(late_destinations, "iterations of a replica without END after the cutover")               \
    MARK(leaderless_seals, "finished seals of sources without a leader")                           \
    MARK(majority_seals, "finished seals of MODE paxos that a replica has missed")                 \
    MARK(faults_at_begin, "faults when a resharding began")                                        \
    MARK(faults_at_copy, "faults while a resharding copied")                                       \
    MARK(faults_at_caught_up, "faults when a sealing round began")                                 \
    MARK(faults_at_seal, "faults when a source was sealed")                                        \
    MARK(faults_at_end, "faults when END was sent")                                                \
    MARK(faults_at_report, "faults when all sources had reported")                                 \
    MARK(faults_at_cutover, "faults at a cutover")                                                 \
    MARK(faults_at_cleanup, "faults during the cleanup after a cutover")                           \
    MARK(values_moved, "values moved to another shard or database")                                \
    MARK(values_expired, "values that expired or were absent")                                     \
    MARK(on_time_expiries, "keys that expired on time")                                            \
    MARK(collection_txns, "collection transactions that matched the model")                        \
    MARK(scripts_aborted, "scripts aborted and rolled back")                                       \
    MARK(script_step_limits, "scripts that reached the step limit")                                \
    MARK(scripts_cancelled, "suspended scripts that were cancelled")                               \
    MARK(scripts_failed, "failed scripts whose writes were visible")                               \
    MARK(out_of_line_values, "large element values stored in their own page")                      \
    MARK(chunked_strings, "strings stored in chunks")                                              \
    MARK(pages_dead, "pages waiting to be swept")                                                  \
    MARK(request_retries, "requests retried with the same id")                                     \
    MARK(dedup_requests, "requests with an id that got a result")                                  \
    MARK(request_ids_expired, "runs in which request ids expired")                                 \
    MARK(log_copies, "copies of stalled entries in the WAL")                                       \
    MARK(interrupted_copies, "crashes before such a copy was durable")                             \
    MARK(state_transfers, "state transfers between MODE multi replicas")                           \
    MARK(multi_collection_writes, "collection writes acknowledged in MODE multi")                  \
    MARK(merge_rule_writes, "writes with a merge rule")                                            \
    MARK(elements_restored, "expired elements that a concurrent TTL extension restored")           \
    MARK(multi_feed_current, "MODE multi feed entries that matched the site's state")              \
    MARK(multi_feed_partial, "MODE multi feed entries that left the reader behind")                \
    MARK(multi_feed_gaps, "MODE multi feed cursors rejected with GONE or LOST")                    \
    MARK(paxos_feed_commits, "MODE paxos feed entries with a commit")                              \
    MARK(paxos_feed_partial, "MODE paxos feed entries without a commit")                           \
    MARK(paxos_fences, "MODE paxos keyspaces that became mirrors")                                 \
    MARK(paxos_feed_gaps, "MODE paxos feed cursors rejected with GONE")                            \
    MARK(bulk_removals, "collections removed by one mass write")                                   \
    MARK(bulk_expiries, "expired collections hidden by one mass write")                            \
    MARK(bulk_scan_reads, "reads during a scan for the survivors of a mass write")                 \
    MARK(counter_reset_waits, "counters that waited for the amount of a reset")                    \
    MARK(ttls_extended, "merged values that outlived their first TTL")                             \
    MARK(write_conflicts, "concurrent writes that conflicted")                                     \
    MARK(sessions_resumed, "sessions resumed on another server")                                   \
    MARK(sessions_lost, "sessions restarted after LOST or another error")                          \
    MARK(jobs_popped, "jobs popped")                                                               \
    MARK(jobs_moved, "jobs moved to the other list")                                               \
    MARK(xread_entries, "stream entries read by XREAD")                                            \
    MARK(requests_unknown, "workload requests of unknown outcome")                                 \
    MARK(pipelined_replies, "replies that arrived while later requests were open")                 \
    MARK(group_deliveries, "stream entries delivered to a consumer group")                         \
    MARK(unknown_deliveries, "entries delivered by a read of unknown outcome")                     \
    MARK(busy_notices, "busy notices sent")                                                        \
    MARK(suspended_effects, "iterations that ended within an effect")                              \
    MARK(apply_steps, "iterations that ended within a large entry")                                \
    MARK(hung_server_checks, "iterations after a hung server had to be replaced")                  \
    MARK(hang_failovers, "failovers after a hang whose time was checked")                          \
    MARK(harmless_stalls, "stalls that had to cause no election")                                  \
    MARK(requests_relayed, "requests served while a link was broken")                              \
    MARK(tunnels_completed, "admin tunnels that delivered every reply")                            \
    MARK(tunnels_broken, "admin tunnels that ended before their last reply")                       \
    MARK(tunnel_bytes_relayed, "bytes of admin tunnels that a third server relayed")               \
    MARK(sentinel_rejections, "Sentinel clients turned away by an isolated server")                \
    MARK(key_listings, "key listings checked")                                                     \
    MARK(key_listings_rejected, "key listings refused in scripts")                                 \
    MARK(function_calls, "functions called")                                                       \
    MARK(logins, "logins of a changing user")                                                      \
    MARK(writes_denied, "denied writes checked")                                                   \
    MARK(locks_granted, "locks granted")                                                           \
    MARK(tokens_rejected, "fencing tokens rejected")                                               \
    MARK(attached_keys_ended, "attached keys that ended with their locks")                         \
    MARK(cache_invalidations, "cached keys invalidated")                                           \
    MARK(reply_memory_waits, "checks that found a client waiting for reply memory")                \
    MARK(replies_deferred, "checks after a leader had deferred a request")                         \
    MARK(limit_refusals, "transactions and scripts that a limit refused as a whole")               \
    MARK(clients_evicted, "checks after a server had evicted a client")                            \
    MARK(pubsub_messages, "pub/sub messages received")                                             \
    MARK(backups, "backups completed")                                                             \
    MARK(backups_interrupted, "backups interrupted")                                               \
    MARK(restores, "points in time that were restored")                                            \
    MARK(cuts, "cuts that were checked")                                                           \
    MARK(checked_copies, "promoted standbys and restores that were checked")                       \
    MARK(mirrored_locks, "locks that were held in a promoted standby")                             \
    MARK(finished_journals, "journals that a promotion finished")                                  \
    MARK(difference_snapshots, "snapshots that sent only the difference")                          \
    MARK(comparisons, "comparisons that found two clusters equal")                                 \
    MARK(replaced_jobs, "jobs that started beside their predecessors")                             \
    MARK(final_cuts, "cuts with all acknowledged writes")                                          \
    MARK(feed_changes, "feed entries with changes that matched the log")                           \
    MARK(feed_snapshots, "feed snapshots that matched the log")                                    \
    MARK(feed_restarts, "feed snapshots that began again")                                         \
    MARK(feed_merges, "feed entries that were merged after a rename into the prefixes")            \
    MARK(feed_rewinds, "feed readers that returned to an older cursor")                            \
    MARK(mirror_steps, "acknowledged writes to a mirror of MODE multi or paxos")                   \
    MARK(mirror_fenced_writes, "writes to a mirror that had an old token")                         \
    MARK(mirror_states, "states of a mirror that matched its source")                              \
    MARK(mirror_conflicts, "batches of a mirror that found another cursor")                        \
    MARK(feed_failovers, "feed cursors that continued in a newer term")                            \
    MARK(feed_transactions, "feed entries of cross-shard transactions")                            \
    MARK(feed_gone, "feed cursors rejected with GONE")                                             \
    MARK(former_replicas, "runs in which a moved replica was kept for a backup")                   \
    MARK(feed_lost, "feed cursors rejected with LOST")                                             \
    MARK(feed_successors, "feed streams continued after a resharding")                             \
    MARK(multi_backlogs, "times a server had buffered more than one window of entries")            \
    MARK(multi_step_requests, "checks that found a request evaluated in several steps")            \
    MARK(multi_step_applies, "checks that found an entry applied in several steps")                \
    MARK(stale_rejections, "reads rejected with STALE")                                            \
    MARK(uncommitted_reads, "iterations in which a follower showed uncommitted writes")            \
    MARK(stale_histories, "histories with a stale read")                                           \
    MARK(linearizable_histories, "histories proved linearizable")                                  \
    MARK(serializable_histories, "transaction histories proved serializable")                      \
    MARK(undecided_histories, "histories that could not be checked")

enum mark {
#define MARK(name, text) MARK_##name,
    MARKS
#undef MARK
        MARK_END,
};

enum report_result { REPORT_NONE = 0, REPORT_PASSED, REPORT_FAILED };

struct run_report {
    enum report_result result;
    uint64_t trace_hash; /* Hash of the run's events. Identical runs have the same hash. */
    uint64_t n_events;
    uint64_t ended_ns; /* Virtual time at the end of the run. */
    /* Longest time that a client waited for a reply during the faults. */
    uint64_t longest_wait_ns;
    uint64_t marks[MARK_END];
    /* The violated rule and the last known state if the run failed, or else the figures
     * of a scale plan. */
    char text[REPORT_TEXT_MAX];
};

/* Writes the report and exits the process. */
[[noreturn]] void report_write_and_exit(const struct run_report *report);
/* Returns the description of a coverage counter (mark), such as "leaders elected". */
const char *mark_description(enum mark mark);
