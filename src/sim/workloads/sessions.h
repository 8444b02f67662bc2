/* SPDX-License-Identifier: Apache-2.0 */
/* A workload for request deduplication, sessions and WATCH. Each client has one of three
 * roles.
 *
 * A repeater gives each request an id (CLIENT REQUEST) and retries on any server until a
 * result arrives, and sometimes once more. Each request appends a unique word to a text,
 * so the text shows how often and where the request was executed.
 *
 *   O1  A word is in its text at most once, and exactly once if its request was
 *       acknowledged.
 *   O2  Every successful reply to a request gives the position of its word.
 *
 * A roamer increments and reads counters under READ any, takes a SESSION TOKEN, and
 * resumes the session on another server.
 *
 *   O3  A session never reads a lower value than it has read or written. If writes
 *       can be lost with the primary, it may get LOST, but never older data.
 *
 * A watcher pauses between WATCH, GET and EXEC, in a keyspace that can lose acknowledged
 * writes. Each written value names the value that was read.
 *
 *   O4  A committed EXEC has read the value that was committed directly before it. */
#pragma once

#include "sim/world/world.h"

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct session_clients *session_clients_new(struct world *w);
/* Handles a network event on a client's connection. */
void session_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);
/* Starts the clients, if the plan has them. */
void session_clients_begin(struct world *w);
/* Stops new requests, and makes the repeaters read the texts. */
void session_clients_finish(struct world *w);
/* Returns whether no request is open and every text has been read. */
bool session_clients_finished(struct world *w);
/* Checks O1 at the end of a run. */
void session_clients_check(struct world *w);
/* Checks O4 for the next committed entry. `e` is NULL if the entry is no longer in
 * memory. */
void session_clients_committed(struct world *w, const struct raft_entry *e);
