/* SPDX-License-Identifier: Apache-2.0 */
/* The result of one simulator run.
 *
 * Each run has a separate process, so a crash or an endless loop in the code under test
 * is reported like any other failure. The run writes the report as one struct to
 * REPORT_FD. If that descriptor is not open, the failure text goes to stderr. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum { REPORT_FD = 3, REPORT_TEXT_MAX = 6000 };

/* A mark is a coverage counter, which counts how often an event happens in a run. Each
 * test plan lists the marks that must be above 0 for at least one seed. If a listed mark
 * stays 0 for all seeds, the faults are too mild or a code path is dead. */
#define MARKS                                                                                      \
    MARK(answered, "operations that got a result")                                                 \
    MARK(refused, "operations rejected and not applied")                                           \
    MARK(unknown, "operations of unknown outcome")                                                 \
    MARK(elections, "leaders elected")                                                             \
    MARK(epochs, "epochs begun by FORCE or recovery")                                              \
    MARK(forced, "FAILOVER FORCE commands that lost nothing")                                      \
    MARK(forced_loss, "FAILOVER FORCE commands that may have lost writes")                         \
    MARK(restarts, "processes restarted")                                                          \
    MARK(kills, "processes killed")                                                                \
    MARK(power_cuts, "machines that lost power")                                                   \
    MARK(writes_lost, "unsynced writes lost entirely")                                             \
    MARK(writes_torn, "unsynced writes torn")                                                      \
    MARK(torn_tails, "torn WAL tails truncated at startup")                                        \
    MARK(leftovers, "restarts with a stale record after the WAL's end")                            \
    MARK(fetches, "records fetched from disk")                                                     \
    MARK(flips, "bits flipped on disk")                                                            \
    MARK(doubtful, "replicas whose log needed repair")                                             \
    MARK(repaired, "replicas whose log was repaired")                                              \
    MARK(rebooted, "replicas that lost power with unsynced writes")                                \
    MARK(discarded, "times that entries were saved in rollback/")                                  \
    MARK(held, "writes that WAIT or WAITAOF confirmed")                                            \
    MARK(short_of_memory, "times that a server was near its memory limit")                         \
    MARK(refusals, "probes rejected for lack of a leader or majority")                             \
    MARK(counted_none, "times that WAIT returned 0 after UNCERTAIN")                               \
    MARK(wait_lost, "times that WAIT reported a lost write")                                       \
    MARK(answers_lost, "acknowledged writes found in rollback/")                                   \
    MARK(untold, "discarded replicas not fully saved in rollback/")                                \
    MARK(divergences, "records changed without a checksum error")                                  \
    MARK(data_repairs, "corrupt or diverged replicas repaired")                                    \
    MARK(data_checks, "KEYSPACE CHECK commands that got a result")                                 \
    MARK(hidden_records, "stored records that disappeared")                                        \
    MARK(recounts, "runs in which an intact replica corrected its key count")                      \
    MARK(sole_copies, "writes that only a withdrawn replica received")                             \
    MARK(halted_members, "replicas halted while their shard had two members")                      \
    MARK(evictions, "keys evicted")                                                                \
    MARK(evict_waits, "writes that waited for eviction")                                           \
    MARK(evict_refusals, "writes refused with OOM")                                                \
    MARK(size_recounts, "data sizes compared with a recount")                                      \
    MARK(evict_invalidations, "cached keys invalidated after an eviction")                         \
    MARK(shortened, "WAL files truncated")                                                         \
    MARK(read_errors, "disk reads that failed")                                                    \
    MARK(engine_errors, "storage engine commits that failed")                                      \
    MARK(sync_errors, "syncs that failed")                                                         \
    MARK(exits, "processes that exited by themselves")                                             \
    MARK(writes_lacked, "disk writes that got a transient error")                                  \
    MARK(writes_broken, "disk writes that got a permanent error")                                  \
    MARK(creates_refused, "WAL segments not created: disk full")                                   \
    MARK(snapshots, "snapshots installed")                                                         \
    MARK(checkpoints, "checkpoints written")                                                       \
    MARK(halves, "checkpoints that a crash left half written")                                     \
    MARK(links_cut, "links cut")                                                                   \
    MARK(streams_broken, "connections broken")                                                     \
    MARK(frames_dropped, "frames dropped")                                                         \
    MARK(frames_doubled, "frames duplicated")                                                      \
    MARK(bulk_writes, "large writes acknowledged over a slow link")                                \
    MARK(frames_late, "frames reordered")                                                          \
    MARK(pauses, "processes paused")                                                               \
    MARK(disk_failovers, "checks of a server with a failed disk")                                  \
    MARK(stalls, "disk stalls")                                                                    \
    MARK(clock_changes, "clocks changed")                                                          \
    MARK(stops, "processes asked to stop")                                                         \
    MARK(failovers, "planned leadership transfers")                                                \
    MARK(moments, "faults triggered by an event")                                                  \
    MARK(rotations, "rotations of the cluster secret")                                             \
    MARK(secrets_differed, "checks of two servers without a common secret")                        \
    MARK(wrong_secrets, "servers started with a wrong secret")                                     \
    MARK(upgrades, "servers upgraded")                                                             \
    MARK(put_back_disks, "disks restored from an older image")                                     \
    MARK(put_back, "servers downgraded")                                                           \
    MARK(raised, "feature levels raised")                                                          \
    MARK(too_old, "servers that exited because their version was too old")                         \
    MARK(joins, "servers joined")                                                                  \
    MARK(server_orders, "SERVER commands accepted")                                                \
    MARK(removed, "servers that exited because they were removed")                                 \
    MARK(recovered, "survivors recovered as a one-server cluster")                                 \
    MARK(gone, "acknowledged writes lost with the majority")                                       \
    MARK(interrupted, "recoveries interrupted")                                                    \
    MARK(outcasts, "old members that exited after a recovery without them")                        \
    MARK(replaced, "servers that returned after all their replicas moved")                         \
    MARK(renewed, "servers that rejoined after losing their disk")                                 \
    MARK(inits, "clusters created by SERVER INIT")                                                 \
    MARK(forming_wipes, "disks lost while the cluster was forming")                                \
    MARK(start_overs, "forming clusters that the operator discarded")                              \
    MARK(kept_out, "iterations of an empty server that the cluster refused")                       \
    MARK(config_changes, "membership changes")                                                     \
    MARK(silences, "replicas that became idle")                                                    \
    MARK(wakes, "idle replicas that woke")                                                         \
    MARK(bereaved, "idle replicas that woke to elect a new leader")                                \
    MARK(transactions, "transactions committed")                                                   \
    MARK(watches_broken, "transactions aborted by WATCH")                                          \
    MARK(skipped, "commands skipped after a failed step of EXEC")                                  \
    MARK(keyspaces_made, "keyspaces created while their key was in use")                           \
    MARK(keyspaces_refused, "keyspaces rejected because a key had their prefix")                   \
    MARK(keyspaces_dropped, "keyspaces dropped")                                                   \
    MARK(cutovers, "reshardings that reached their cutover")                                       \
    MARK(splits, "cutovers to more shards")                                                        \
    MARK(merges, "cutovers to fewer shards")                                                       \
    MARK(adoptions, "cutovers of ADOPT")                                                           \
    MARK(rounds_abandoned, "sealing rounds abandoned")                                             \
    MARK(attempts_restarted, "reshardings restarted")                                              \
    MARK(copies_resumed, "copies that a source's new leader continued")                            \
    MARK(cancellations, "reshardings cancelled")                                                   \
    MARK(prefixes_reopened, "adopted prefixes that returned to default")                           \
    MARK(late_destinations, "iterations of a replica without END after the cutover")               \
    MARK(faults_at_begin, "faults when a resharding began")                                        \
    MARK(faults_at_copy, "faults while a resharding copied")                                       \
    MARK(faults_at_caught_up, "faults when a sealing round began")                                 \
    MARK(faults_at_seal, "faults when a source was sealed")                                        \
    MARK(faults_at_end, "faults when END was sent")                                                \
    MARK(faults_at_report, "faults when all sources had reported")                                 \
    MARK(faults_at_cutover, "faults at a cutover")                                                 \
    MARK(faults_at_cleanup, "faults during the cleanup after a cutover")                           \
    MARK(moved, "values moved to another shard or database")                                       \
    MARK(lapsed, "values that expired or were absent")                                             \
    MARK(minded, "keys that expired on time")                                                      \
    MARK(collected, "collection transactions that matched the model")                              \
    MARK(stopped, "scripts aborted and rolled back")                                               \
    MARK(spent, "scripts that reached the step limit")                                             \
    MARK(failed, "failed scripts whose writes were visible")                                       \
    MARK(values_apart, "large element values stored in their own page")                            \
    MARK(chunked, "strings stored in chunks")                                                      \
    MARK(pages_dead, "pages waiting to be swept")                                                  \
    MARK(repeats, "requests retried with the same id")                                             \
    MARK(once, "requests with an id that got a result")                                            \
    MARK(forgotten, "runs in which request ids expired")                                           \
    MARK(states, "state transfers between MODE multi replicas")                                    \
    MARK(scored, "collection writes acknowledged in MODE multi")                                   \
    MARK(merged, "writes with a merge rule")                                                       \
    MARK(restored, "expired elements that a concurrent TTL extension restored")                    \
    MARK(multi_feed_current, "MODE multi feed entries that matched the site's state")              \
    MARK(multi_feed_partial, "MODE multi feed entries that left the reader behind")                \
    MARK(multi_feed_gaps, "MODE multi feed cursors rejected with GONE or LOST")                    \
    MARK(mass_removals, "collections removed by one mass write")                                   \
    MARK(mass_hides, "expired collections hidden by one mass write")                               \
    MARK(mass_scans, "reads during a scan for the survivors of a mass write")                      \
    MARK(mass_resets, "counters that waited for the amount of a reset")                            \
    MARK(extended, "merged values that outlived their first TTL")                                  \
    MARK(clashes, "concurrent writes that conflicted")                                             \
    MARK(resumed, "sessions resumed on another server")                                            \
    MARK(sessions_lost, "sessions restarted after LOST or another error")                          \
    MARK(jobs_got, "jobs popped")                                                                  \
    MARK(jobs_moved, "jobs moved to the other list")                                               \
    MARK(news_read, "stream entries read by XREAD")                                                \
    MARK(open, "workload requests of unknown outcome")                                             \
    MARK(overlapped, "replies that arrived while later requests were open")                        \
    MARK(consumed, "stream entries delivered to a consumer group")                                 \
    MARK(unheard, "entries delivered by a read of unknown outcome")                                \
    MARK(busy_notices, "busy notices sent")                                                        \
    MARK(apply_steps, "iterations that ended within a large entry")                                \
    MARK(hung, "iterations after a hung server had to be replaced")                                \
    MARK(relayed, "requests served while a link was broken")                                       \
    MARK(steered, "Sentinel clients turned away by an isolated server")                            \
    MARK(listed, "key listings checked")                                                           \
    MARK(lists_refused, "key listings refused in scripts")                                         \
    MARK(called, "functions called")                                                               \
    MARK(logins, "logins of a changing user")                                                      \
    MARK(denied, "denied writes checked")                                                          \
    MARK(locked, "locks granted")                                                                  \
    MARK(fenced, "fencing tokens rejected")                                                        \
    MARK(invalidated, "cached keys invalidated")                                                   \
    MARK(awaited_space, "checks that found a client waiting for reply memory")                     \
    MARK(replies_deferred, "checks after a leader had deferred a request")                         \
    MARK(clients_evicted, "checks after a server had evicted a client")                            \
    MARK(heard, "pub/sub messages received")                                                       \
    MARK(copies, "backups completed")                                                              \
    MARK(copies_ended, "backups interrupted")                                                      \
    MARK(restores, "points in time that were restored")                                            \
    MARK(feed_changes, "feed entries with changes that matched the log")                           \
    MARK(feed_snapshots, "feed snapshots that matched the log")                                    \
    MARK(feed_restarts, "feed snapshots that began again")                                         \
    MARK(feed_rewinds, "feed readers that returned to an older cursor")                            \
    MARK(mirror_states, "states of a mirror that matched its source")                              \
    MARK(mirror_conflicts, "batches of a mirror that found another cursor")                        \
    MARK(feed_failovers, "feed cursors that continued in a newer term")                            \
    MARK(feed_transactions, "feed entries of cross-shard transactions")                            \
    MARK(feed_gone, "feed cursors rejected with GONE")                                             \
    MARK(feed_lost, "feed cursors rejected with LOST")                                             \
    MARK(feed_successors, "feed streams continued after a resharding")                             \
    MARK(backlog, "times a server had buffered more than one window of entries")                   \
    MARK(split, "checks that found an entry applied in several steps")                             \
    MARK(stale, "reads rejected with STALE")                                                       \
    MARK(ahead, "iterations in which a follower showed uncommitted writes")                        \
    MARK(lagged, "histories with a stale read")                                                    \
    MARK(histories, "histories proved linearizable")                                               \
    MARK(serial, "transaction histories proved serializable")                                      \
    MARK(undecided, "histories that could not be checked")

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
_Noreturn void report_write_and_exit(const struct run_report *report);
/* Returns the description of a coverage counter (mark), such as "leaders elected". */
const char *mark_description(enum mark mark);
