/* SPDX-License-Identifier: Apache-2.0 */
/* The thread that sends busy notices (peer/busy.h) while the event loop is in a long
 * iteration, and keepalives (peer/keepalive.h) at all times.
 *
 * The thread looks at the loop every BUSY_NOTICE_MS. The loop is busy if it is still in
 * the same iteration, and its CPU clock has advanced. A stopped or blocked loop uses no
 * CPU time, so its peers get no notice and replace the server.
 *
 * A notice is a frame on an established peer connection, so it needs no port and no
 * authentication of its own. The thread must not write into the middle of another frame.
 * So after each iteration's sends, the loop lends the thread the connections that have no
 * output left, and takes them back before the next sends. A peer has two connections, and
 * the accepted one rarely has output. Keepalives must continue while the loop sends, so they
 * pause only on a connection to which the loop writes.
 *
 * On a TLS connection the thread encrypts the notice with the connection's session. The
 * loop decrypts input with the same session, so it holds the thread's lock meanwhile.
 *
 * Only the event loop's thread calls these functions. */
#pragma once

#include "base/bytes.h"

struct busy_thread;
struct host_conn;

/* Starts the thread, which observes the calling thread. Returns NULL with errno set on
 * failure. */
struct busy_thread *busy_thread_start(void);
void busy_thread_stop(struct busy_thread *t);

/* Stores a copy of the busy notice that the thread may send on connection `c`. */
void busy_thread_add_conn(struct busy_thread *t, struct host_conn *c, struct bytes notice);
/* Stores a copy of the keepalive frame that the thread sends on connection `c`. An empty frame
 * ends the keepalives. */
void busy_thread_set_keepalive(struct busy_thread *t, struct host_conn *c, struct bytes frame);
/* Removes the connection, if it was added. Call this before the socket is closed. */
void busy_thread_remove_conn(struct busy_thread *t, const struct host_conn *c);
/* Stops the busy notices until the connections are lent again. Call this before the sends. */
void busy_thread_reclaim_conns(struct busy_thread *t);
/* Stops the keepalives on `c` until it is lent again. Call this before writing to `c`. */
void busy_thread_pause_keepalives(struct busy_thread *t, const struct host_conn *c);
/* Lends the thread the connections that have no output left. */
void busy_thread_lend_idle_conns(struct busy_thread *t);

/* Keeps the thread from using any TLS session until busy_thread_unlock(). */
void busy_thread_lock(struct busy_thread *t);
void busy_thread_unlock(struct busy_thread *t);

/* Reports that the loop begins an iteration, or that it has ended one. */
void busy_thread_set_in_iteration(struct busy_thread *t, bool is_in_iteration);
/* Returns for how long the thread has found the loop busy since the last call. */
uint64_t busy_thread_take_busy_ns(struct busy_thread *t);
