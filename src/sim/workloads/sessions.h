/* SPDX-License-Identifier: Apache-2.0 */
/* roam - clients that ask again, and clients that move on.
 *
 * A repeater gives each request an id (CLIENT REQUEST) and asks until it is answered, at
 * whichever server, and now and then once more.  Each request appends a word of its own
 * to a text, so that the text tells how often it was carried out, and where:
 *
 *   O1  a word is in its text once at most, and once if its request was ever answered
 *   O2  every answer of a request tells the place where its word is
 *
 * A roamer counts and reads counters of a keyspace with READ any, takes a SESSION TOKEN and
 * goes on at another server.  Counters only rise, so that what it is told may never fall:
 *
 *   O3  a session never reads less than it has read or written; where answers may be lost
 *       with the primary, it may be told that it is lost itself, and not older data
 *
 * A watcher takes its time between WATCH, GET and EXEC, in a keyspace where answers may be lost
 * with the primary.  The value that it sets says what it has read:
 *
 *   O4  what a committed EXEC says that it read is what was committed before it
 */
#pragma once

#include "sim/world/world.h"

struct session_clients *session_clients_new(
    struct world *w); /* NULL: the plan has none */
void session_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void session_clients_begin(struct world *w);
void session_clients_finish(struct world *w); /* no new requests; texts are read */
bool session_clients_finished(
    struct world *w); /* all is answered, and every text was read */
void session_clients_check(struct world *w); /* O1 */
/* O4: the next entry that is committed; NULL: one that nobody has in memory any more. */
void session_clients_committed(struct world *w, const struct raft_entry *e);
