/* SPDX-License-Identifier: Apache-2.0 */
/* Describes blocking commands (CF_BLOCKING, such as BLPOP and XREAD BLOCK): which keys a
 * call waits for, for how long, and whether data is available.
 *
 * Evaluating a blocking command never waits. If there is no element, the reply is null,
 * as it is inside MULTI and scripts. The waiting is done by src/route/blocking/blocked.h,
 * which delays the evaluation until blocking_count_servable() reports an element.
 *
 * All byte ranges in these structs point into the call's arguments. */
#pragma once

#include "data/command.h"

struct pop_source { /* Describes a pop, so that its elements can be put back. */
    /* ITEM_LIST or ITEM_ZSET; ITEM_NONE if the command was not a blocking pop. */
    enum item_type type;
    /* The pop took from the left end, or took the lowest scores. */
    bool is_low_end;
};

/* A parsed call of a blocking command. */
struct blocking_call {
    const struct command *command;
    const struct bytes *args;
    uint32_t n_args;
    enum item_type type;
    /* Argument index of the first key to wait for, and the number of keys. */
    uint32_t first_key, n_keys;
    uint64_t timeout_ms; /* 0 means no timeout. */
    /* The command removes elements from one key and stores them nowhere, so only the
     * reply has them (unlike BLMOVE). */
    bool is_pop;
    bool is_low_end;    /* Pop from the left end, or pop the lowest scores. */
    struct bytes group; /* The consumer group of XREADGROUP. */
};

/* Parses b->command and b->args into the other fields of `b`. Returns false if the call
 * does not block or has invalid arguments. The caller then evaluates the call like any
 * other command, which produces the result or the error. */
MUST_USE bool blocking_parse(struct blocking_call *b, struct wall_time now, struct mem *mem);

/* Describes the data that a blocked command waits for on one key. Commands with equal conditions
 * wait for the same data. */
struct wait_condition {
    enum item_type type;
    /* The call consumes the data, so other waiting calls do not get the same elements. */
    bool consumes;
    struct bytes key;
    /* For XREADGROUP: the consumer group. For XREAD: the ID after which the client wants
     * entries. */
    struct bytes group_or_id;
};
/* Returns a description of the data that the blocking call `b` waits for on its key
 * number `nth_key`. */
struct wait_condition blocking_wait_condition(const struct blocking_call *b, uint32_t nth_key);

/* The context for checking whether a waiting call can be served. */
struct blocking_context {
    /* The shard's data. The check only reads the data and changes nothing. */
    const struct view *view;
    struct mem *mem;
    struct wall_time now;
    /* The call has already been waiting. A key of the wrong type then counts as empty
     * instead of causing an error. */
    bool has_waited;
};
/* Result of blocking_count_servable() if every waiting call can get a reply, possibly an
 * error. */
#define BLOCKING_SERVE_ALL UINT64_MAX
/* Returns the maximum number of blocked calls that can be served now, among those that
 * wait for the data described by `d`. */
uint64_t blocking_count_servable(const struct blocking_context *context,
                                 const struct wait_condition *d);

/* For XREAD, replaces each "$" in `args` with the stream's current last ID. `args` are
 * the arguments of `b`, and `ids` provides the storage for the IDs. */
void blocking_resolve_last_ids(const struct blocking_context *context,
                               const struct blocking_call *b, struct bytes *args, struct buf *ids);

/* ---- Blocking pops ---- */

/* Maximum number of arguments that blocking_single_key_args() produces. */
enum { BLOCKING_SINGLE_KEY_ARGS_MAX = 7 };
/* Writes to `out` the arguments of the blocking call `b`, with all keys dropped except
 * key number `nth_key`. Returns the number of arguments. */
uint32_t blocking_single_key_args(const struct blocking_call *b, uint32_t nth_key,
                                  struct bytes out[BLOCKING_SINGLE_KEY_ARGS_MAX]);

/* Receives one of the commands that blocking_undo_pop() produces. */
typedef void blocking_undo_fn(void *ctx, const struct bytes *args, uint32_t n_args);
/* Passes to `emit` the commands that put the elements in a pop's reply back into their key, in the
 * original order. */
void blocking_undo_pop(struct pop_source from, struct bytes reply, struct mem *mem,
                       blocking_undo_fn *emit, void *ctx);
