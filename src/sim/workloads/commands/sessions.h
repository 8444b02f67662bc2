/* SPDX-License-Identifier: Apache-2.0 */
/* A workload for request deduplication, sessions and WATCH. Each client has one of three
 * roles.
 *
 * A "repeater" tests deduplication. This client gives each request an id (CLIENT REQUEST)
 * and retries on any server until a result arrives, and sometimes once more. Each request
 * APPENDs a unique word to a string key, so the key's value shows how often and in which
 * order the requests were executed.
 *
 *    O1  A word is in the key's value at most once, and exactly once if the APPEND was
 *        acknowledged. The word is absent if every attempt was refused.
 *    O2  Every successful reply to an APPEND or its retries is the offset at which the
 *        word ends.
 *
 * A "roamer" tests sessions. This client increments and reads counters under READ any,
 * takes a SESSION TOKEN, and resumes the session on another server.
 *
 *    O3  A session never reads a lower value than the session has read or written. If a
 *        failover can lose writes, the session may get a LOST error, but never older
 *        data.
 *
 * A "watcher" tests WATCH. This client pauses between WATCH, GET and EXEC, in a keyspace
 * that can lose acknowledged writes. Each written value names the value that was read.
 *
 *    O4  A committed EXEC has read the value that was committed directly before
 *        the EXEC.
 *
 * One rule holds for all roles.
 *
 *    O5  Each error fits the command and the faults of the run. For example, UNCERTAIN needs a
 *        write, and LOST needs a keyspace that can lose writes. */
#pragma once

#include "sim/world/world.h"

struct raft_entry;

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct session_clients *session_clients_new(struct world *w);
/* Handles a network event on a client's connection. */
void session_clients_on_net_event(struct world *w, struct net_stream *s, enum input_kind kind);
/* Starts the clients, if the plan has them. */
void session_clients_begin(struct world *w);
/* Stops new requests, and makes the clients read the final value of every key that they
 * appended to. */
void session_clients_finish(struct world *w);
/* Returns whether no request is pending or being retried, and every key that the clients
 * appended to has been read. */
bool session_clients_finished(struct world *w);
/* Checks at the end of a run that each retried APPEND was applied at most once, and
 * exactly once if acknowledged (rule O1 in the file header). */
void session_clients_check(struct world *w);
/* Checks that no EXEC in the newly committed log entry `e` missed a change to a watched
 * key (rule O4 in the file header). `e` is NULL if the server has already evicted the
 * entry from memory. */
void session_clients_on_commit(struct world *w, const struct raft_entry *e);
