/* SPDX-License-Identifier: Apache-2.0 */
/* Executes KEYSPACE PREVIEW, which shows what a KEYSPACE ALTER would mean and changes nothing.
 *
 * The client's server evaluates the ALTER on its own metadata, checks the keys
 * (reshard/data_check.h), and asks every server for its "observations": the uses of commands that
 * the server has recorded since its start (data/usage/usage.h), and its round-trip times. */
#pragma once

#include "route/stats/report.h"

/* Selects the commands whose uses the server records. */
void preview_init(struct server *s);
/* Runs KEYSPACE PREVIEW for the client. */
void preview_run_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                         uint32_t n_args);
/* Appends this server's observations as status records, if the REPORT_GET_ACTIVITY `request` asks
 * for them. */
void preview_encode_observations(struct server *s, const struct report *request, struct buf *out);

/* ---- commands.c ---- */
/* Appends this server's uses of a keyspace. Returns false if some are omitted. */
bool preview_encode_usage(const struct server *s, uint32_t keyspace, struct buf *out);
/* Replies with an array of the uses in `g` that would fail, or could succeed twice, with the
 * options `after`. */
void preview_reply_commands(struct server *s, const struct gather *g, const struct policy *after,
                            struct reply *reply);

/* ---- guarantees.c ---- */
/* Appends a sentence on what an acknowledged write survives. */
void preview_describe_writes(const struct policy *p, uint32_t n_voters, struct buf *out);
/* Returns a sentence on what a read can return. */
const char *preview_describe_reads(const struct policy *p);

/* ---- latency.c ---- */
/* The options of a keyspace, and the records of its shards. */
struct preview_layout {
    const struct policy *policy;
    const struct meta_shard *shards;
    uint32_t n_shards;
};
/* Appends this server's round-trip times. */
void preview_encode_round_trips(const struct server *s, struct buf *out);
/* Replies with an array that has the network time of a write from each region. */
void preview_reply_latency(struct server *s, const struct gather *g,
                           const struct preview_layout *before, const struct preview_layout *after,
                           struct reply *reply);
