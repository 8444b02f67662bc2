/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that the keys of a logical resharding suit their new mode, before the command that starts
 * the resharding is sent to the meta leader.
 *
 * The client's server asks one replica of each source to search its keys in steps
 * (shard/reshard/suitability.h). That replica is the leader, if the mode has one. Clients keep
 * writing meanwhile, so the copy checks each key again. */
#pragma once

#include "shard/reshard/suitability.h"
#include "wire/report.h"

struct client_ctx;
struct data_check;
struct server;

enum { OBSTACLE_EXAMPLES_MAX = 5 };

struct obstacle_summary {
    uint64_t count;
    uint32_t n_examples;
    struct buf examples; /* Escaped and shortened names that the client may see, as blobs. */
};

enum data_check_result { DATA_CHECK_PENDING = 1, DATA_CHECK_COMPLETE, DATA_CHECK_UNAVAILABLE };

/* Starts a check for a valid KEYSPACE ALTER or KEYSPACE CREATE ... ADOPT. Returns NULL if no key
 * could stop the command. */
struct data_check *data_check_begin(struct server *s, const struct bytes *args, uint32_t n_args);
/* Advances the check. Call this from a task of `client` in each event loop iteration. */
enum data_check_result data_check_step(struct server *s, struct data_check *c,
                                       const struct client_ctx *client);
/* Writes the error for a check that has ended, and returns true, if the command must not run. */
bool data_check_reply_if_refused(const struct data_check *c, struct reply *reply);
/* Returns the keys of one kind that the check has found. */
const struct obstacle_summary *data_check_summary(const struct data_check *c, enum obstacle kind);
void data_check_free(struct server *s, struct data_check *c);
/* Handles REPORT_CHECK_DATA or REPORT_DATA_CHECKED from another server. */
void data_check_handle_message(struct server *s, struct server_id from, const struct report *r);

struct obstacle_text {
    const char *name; /* For programs, such as "stream". */
    const char *singular, *plural, *remedy;
};
const struct obstacle_text *obstacle_text(enum obstacle kind);
