/* SPDX-License-Identifier: Apache-2.0 */
/* A read is a client's XREAD or XINFO STREAM on feed streams, on the client's server. It is a
 * task (route/request/task.h) that sends one query at a time to a replica, where a job (job.h) executes
 * it. Queries change nothing, so a read repeats them freely after a failure. */
#pragma once

#include "feed/held.h"

enum { FEED_BLOCK_NONE = -1, FEED_BLOCK_FOREVER = 0 };

/* A parsed command. */
struct feed_read_args {
    const struct command *command;
    const struct bytes *names, *ids; /* `ids` is NULL for XINFO STREAM. */
    uint32_t n_streams, count, epoch;
    int64_t block_ms;
    struct held_request hashing;
};

/* ---- read.c ---- */
/* Starts the read, which pauses the client. */
void feed_read_start(struct server *s, struct client_ctx *c, const struct feed_read_args *call);
/* Handles the outcome of the query `serial`. external->block is NULL, or holds a section of the
 * outcome's bytes. */
void feed_read_on_outcome(struct server *s, uint64_t serial, const struct feed_outcome *outcome,
                          const struct external_section *external);
/* Extends the timeout of the query `serial`. */
void feed_read_on_working(struct server *s, uint64_t serial);
/* Finds the reads whose query was lost or has timed out, and schedules them to run again. */
void feed_reads_sweep(struct server *s);

/* ---- command.c ---- */
/* Returns the flags FEED_QUERY_OMITS_* for the catalog keys that the client may not read. */
uint8_t feed_denied_catalog_parts(const struct client_ctx *c);
/* Returns the error for the client's access to the stream `text`, or ERROR_NONE after setting
 * `name` and `shard`. `shard` is NULL if a logical resharding has replaced and deleted it. */
enum error_code feed_resolve_stream(const struct server *s, const struct client_ctx *c,
                                    const struct command *command, struct bytes text,
                                    struct feed_name *name, const struct meta_shard **shard);
