/* SPDX-License-Identifier: Apache-2.0 */
/* The change feed: XREAD and XINFO STREAM on the streams that KEYSPACE FEED lists. This header
 * has the module's entry points. README.md explains the design. */
#pragma once

#include "meta/feed/feed_name.h"
#include "route/blocking/blocked.h"
#include "route/route.h"

/* Marks the feed's calls of wal_read(), so that their results are passed back to the feed. */
#define FEED_READ_TAG (UINT64_C(1) << 63)

/* ---- feed.c ---- */
/* Allocates s->feed and registers the handler for MESSAGE_FEED. */
void feed_init(struct server *s);
/* Frees s->feed. The clients must have been freed, and the shards must still exist. */
void feed_free(struct server *s);
/* Checks the timeouts of reads and snapshots. The server calls this periodically. */
void feed_sweep(struct server *s);

/* ---- job.c ---- */
/* Schedules the jobs that wait for the group's replica to make progress. */
void feed_on_progress(struct server *s, struct group_id group);
/* Takes the result of a wal_read() whose tag includes FEED_READ_TAG. */
void feed_on_wal_read(struct server *s, const struct wal_read_result *done);
/* Runs the jobs that are due, within a budget. */
void feed_on_iteration(struct server *s);
/* Returns when feed_on_iteration() must run next, or 0. */
struct instant feed_wake_at(const struct server *s);

/* ---- command.c ---- */
/* Executes KEYSPACE FEED. */
void feed_list_streams(struct server *s, struct client_ctx *c, const struct bytes *args,
                       uint32_t n_args);
/* Executes an XREAD or XINFO STREAM in which at least one key has the syntax of a feed stream's
 * name. */
void feed_execute_command(struct server *s, struct client_ctx *c, const struct command *command,
                          const struct bytes *args, uint32_t n_args);

/* ---- read.c ---- */
/* Ends the client's blocked read of a feed, as blocked_unblock_client() does for other commands.
 * Returns false if there is no such read. */
bool feed_unblock(struct server *s, struct client_ctx *c, enum unblock_reason why);
/* Applies the new rules of the client's user to the client's read of a feed, if any. */
void feed_recheck_permissions(struct server *s, struct client_ctx *c);
/* Returns whether the DROP of a MODE multi or paxos shard, which began here at `since`, must wait
 * for readers. The feed of these modes reads the data itself, so a backup or a standby must get the
 * end of the stream before the data is deleted. The wait is at most twice request-timeout. */
bool feed_delays_drop(const struct server *s, struct instant since);
/* Returns whether a reader is using a snapshot of the local replica, or the log after it. */
bool feed_has_snapshot(const struct server *s, struct group_id group);
/* Returns the Unix time at which this server has last served the group's feed as a member, or 0. */
int64_t feed_last_read_ms(const struct server *s, struct group_id group);
