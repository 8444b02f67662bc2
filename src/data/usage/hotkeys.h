/* SPDX-License-Identifier: Apache-2.0 */
/* Adds up the CPU time and the network bytes of commands by key, for HOTKEYS. The time and the
 * bytes of a command are divided equally among its keys, as in Redis.
 *
 * The measurements of a request are collected in a *batch*, and added when the request has ended.
 * A large write overwrites its arguments, and a request that is undone and repeated must not have
 * its bytes counted twice.
 *
 *      for each command:  hotkeys_begin_command()  ...execute...  hotkeys_end_command()
 *      hotkeys_add_batch()
 *
 * The functions report their work to `charged` (base/coroutine.h) unless that is NULL. The tracking
 * may stop or start again while they are suspended. */
#pragma once

#include "base/hash.h"
#include "base/prng.h"
#include "data/command.h"
#include "data/usage/top_keys.h"

enum hotkeys_metric { HOTKEYS_CPU, HOTKEYS_NET, HOTKEYS_METRICS }; /* In ns and in bytes. */

/* Each of these sets of commands contains the next one. */
enum hotkeys_scope { HOTKEYS_ALL, HOTKEYS_SELECTED, HOTKEYS_SAMPLED, HOTKEYS_SCOPES };

/* The options of HOTKEYS START. */
struct hotkeys_options {
    bool has_metric[HOTKEYS_METRICS], has_slots;
    int64_t count, duration_s, sample_ratio;
    uint8_t slots[SLOTS / 8]; /* One bit for each hash slot. */
};

/* The state from HOTKEYS START until HOTKEYS RESET. */
struct hotkeys_session {
    struct hotkeys_options options;
    struct prng prng;
    struct top_keys keys[HOTKEYS_METRICS];
    uint64_t totals[HOTKEYS_SCOPES][HOTKEYS_METRICS];
    uint64_t overhead_ns; /* The time that hotkeys_add_batch() has taken. */
    struct wall_time start_time;
    /* The clock and the CPU time of the process, at the start and at the end of the tracking. */
    struct hotkeys_times {
        int64_t elapsed_us, user_us, system_us;
    } start, end;
};

struct hotkeys {
    struct hotkeys_session *session; /* NULL if there are no results. */
    bool is_active;
    uint64_t n_sessions;
    struct instant (*clock)(void *ctx); /* May be NULL. */
    void *clock_ctx;
};

/* A zeroed batch is empty. */
struct hotkeys_batch {
    struct buf samples;
    uint64_t session; /* hotkeys.n_sessions when the batch began. */
    uint32_t n_commands;
    bool is_in_script;
    /* The offsets of the last command and of its undeclared keys in `samples`. */
    size_t command_at, undeclared_at;
};

static inline uint64_t hotkeys_now_ns(const struct hotkeys *h)
{
    return h->clock != NULL ? h->clock(h->clock_ctx).ns : 0;
}

static inline bool hotkeys_has_slot(const struct hotkeys_options *o, uint32_t slot)
{
    return !o->has_slots || (o->slots[slot / 8] >> slot % 8 & 1) != 0;
}

/* Stores the keys and the size of a command. `h` must be active, and batch->samples.mem set. */
void hotkeys_begin_command(struct hotkeys *h, struct hotkeys_batch *batch,
                           const struct command_call *call, struct mem *charged);
/* Stores a key that the running script has not declared. Does nothing outside a script. */
void hotkeys_add_undeclared_key(const struct hotkeys *h, struct hotkeys_batch *batch,
                                struct bytes key);
/* Stores the run time and the reply size of the command. */
void hotkeys_end_command(struct hotkeys_batch *batch, uint64_t ns, uint64_t reply_bytes);
/* Adds the batch to the results, and empties the batch. The commands divide `shared_ns` equally.
 * Their bytes count only if `has_replied`. */
void hotkeys_add_batch(struct hotkeys *h, struct hotkeys_batch *batch, uint64_t shared_ns,
                       bool has_replied, struct mem *charged);
/* Empties the batch without adding it. */
void hotkeys_discard_batch(struct hotkeys_batch *batch);
/* Frees the results. */
void hotkeys_free(struct hotkeys *h, struct mem *mem);
