/* SPDX-License-Identifier: Apache-2.0 */
/* What a feature of a replica (txn/, mirror/, evict/, reshard/) may ask of the replica.
 *
 * The replica (replica/) calls the features directly. A feature calls back only through s->ops, as
 * a command does through struct view. Each entry names the function that documents it. */
#pragma once

#include "meta/meta.h"
#include "shard/mode.h"

struct replica_ops {
    /* shard_check_can_write() */
    enum shard_refusal (*check_can_write)(const struct shard *s,
                                          const struct shard_request *request);
    /* evaluation_check_can_run() */
    enum shard_refusal (*check_can_run)(struct shard *s, const struct shard_request *q);
    /* evaluation_begin_entry() */
    void (*begin_entry)(struct shard *s, struct wall_time now);
    /* shard_emit_effect() */
    void (*emit_effect)(struct shard *s, const struct effect *e);
    /* shard_append_effect() */
    void (*append_effect)(struct shard *s, const struct effect *e);
    /* evaluation_end_entry() */
    void (*end_entry)(struct shard *s, enum policy_read read,
                      struct shard_reply_condition *condition);
    /* evaluation_flush_shared_entry() */
    void (*flush_shared_entry)(struct shard *s);
    /* shard_propose_effects() */
    enum shard_refusal (*propose_effects)(struct shard *s, struct bytes effects,
                                          struct shard_reply_condition *condition);
    /* evaluation_vote_on_txn() */
    enum txn_vote (*vote_on_txn)(struct shard *s, const struct shard_request *q,
                                 struct reply *reply, struct buf *effects);
    /* evaluation_record_read() */
    void (*record_read)(struct shard *s, bool found, const struct item *item);
    /* evaluation_is_key_expired() */
    bool (*is_key_expired)(struct shard *s, struct bytes key, struct wall_time now);
    /* shard_reply_error() */
    void (*reply_error)(struct shard *s, struct reply *reply, enum error_code error,
                        const char *command);
    /* expiry_sweep_dead_pages() */
    void (*sweep_dead_pages)(struct shard *s, uint64_t staged_max);
    /* steps_run() */
    enum shard_refusal (*run_in_steps)(struct shard *s, const struct shard_request *q,
                                       struct reply *reply, struct shard_reply_condition *condition,
                                       bool may_write_now, steps_fn *evaluate);
    /* steps_start() */
    enum shard_refusal (*start_steps)(struct shard *s, const struct shard_request *q,
                                      struct reply *reply, struct shard_reply_condition *condition,
                                      bool may_write_now, steps_fn *evaluate);
    /* steps_complete() */
    enum shard_refusal (*complete_steps)(struct shard *s, const struct shard_request *q,
                                         struct reply *reply,
                                         struct shard_reply_condition *condition);
    /* steps_cancel() */
    void (*cancel_steps)(struct shard *s);
    /* steps_are_advised() */
    bool (*are_steps_advised)(const struct shard *s, const struct shard_request *q, uint64_t work);
    /* steps_work_max() */
    uint64_t (*step_work)(const struct shard *s);
    /* steps_charge_effect() */
    void (*charge_effect)(struct shard *s, const struct effect *e);
    /* steps_await_retry() */
    void (*await_retry)(struct shard *s);
    /* shard_awaits_retry() */
    bool (*awaits_retry)(const struct shard *s, uint64_t ticket);
    /* corruption_try() */
    bool (*try_reads)(struct shard *s, void (*run)(const void *arg), const void *arg);
    /* corruption_delays_request() */
    bool (*delays_for_corruption)(const struct shard *s);
    /* closed_prefix_refuses_key() */
    bool (*is_key_closed)(struct shard *s, struct bytes key, bool writes);
    /* reshard_is_key_frozen() */
    bool (*is_key_frozen)(struct shard *s, struct bytes key);
    /* shard_reshard_find_seal() */
    bool (*find_seal)(struct shard *s, struct shard_seal *out);
    /* seal_stops_cleanup() */
    bool (*seal_stops_cleanup)(struct shard *s);
};

/* Combines the log index of a key's last change with a number that identifies this run of
 * the server. WATCH needs this in MODE multi and MODE paxos, where each replica has its
 * own log. */
struct log_index shard_tag_change_index(const struct shard *s, struct log_index change);
/* Takes `bytes` from the server's rate limit. Returns false if the data must wait. */
bool shard_consume_rate(struct shard *s, uint64_t bytes);
/* Returns the hash slot of a position in the store's key order, or PAXOS_SLOTS for a
 * position after the last key. */
uint32_t hash_slot_at(struct key_position place);
/* Returns the position in the store's key order at which a hash slot begins. */
struct key_position hash_slot_start(uint32_t slot);
/* Returns whether a command of the request has one of the `flags`. */
bool shard_request_has_flag(const struct shard_request *q, uint32_t flags);
/* Returns whether `key` belongs to the keyspace `prefix`. An empty prefix covers all keys. */
bool prefix_covers_key(struct bytes prefix, struct bytes key);
/* Limits a range of hash slots to those of this shard. The result may be empty. */
void shard_clamp_slots(const struct shard *s, uint32_t *first, uint32_t *last);

/* Ends the current log entry, on which no reply depends. */
static inline void shard_end_entry(struct shard *s)
{
    struct shard_reply_condition unused;
    s->ops->end_entry(s, READ_ANY, &unused);
}

/* Returns why the replica cannot log an entry of its own now, or SHARD_ACCEPTED. */
static inline enum shard_refusal shard_check_can_log(const struct shard *s)
{
    static const struct shard_request none = {.n_commands = 0};
    return s->ops->check_can_write(s, &none);
}

/* Returns the effect that stores a system item. `is_new` means that the store lacks the item. */
static inline struct effect system_item_put(struct bytes key, struct bytes value, bool is_new)
{
    return (struct effect){.kind = EFFECT_PUT,
                           .flags = EFFECT_SYSTEM | (is_new ? EFFECT_CREATED : 0),
                           .type = ITEM_STRING,
                           .key = key,
                           .value = value};
}

/* Adds the effect of system_item_put() to the current log entry. */
static inline void shard_emit_system_item(struct shard *s, struct bytes key, struct bytes value,
                                          bool is_new)
{
    const struct effect e = system_item_put(key, value, is_new);
    s->ops->emit_effect(s, &e);
}

/* Returns whether all servers support the feature `level`. A shard without metadata, as in unit
 * tests, supports every level. */
static inline bool shard_has_feature(const struct shard *s, uint32_t level)
{
    return s->config.meta == NULL || s->config.meta->cluster.feature_level >= level;
}

/* Returns the shard's record in the cluster metadata, or NULL. */
static inline const struct meta_shard *shard_meta_record(const struct shard *s)
{
    return s->config.meta != NULL ? meta_shard(s->config.meta, s->config.group) : NULL;
}

/* Makes the shard's next iteration start no later than `at`. Does nothing if `at` is 0. */
static inline void shard_out_wake_by(struct shard_out *out, struct instant at)
{
    if (at.ns != 0 && (out->wake.ns == 0 || at.ns < out->wake.ns)) out->wake = at;
}

static inline bool shard_is_time_agreed(const struct shard *s)
{
    return s->config.is_time_agreed == NULL || *s->config.is_time_agreed;
}

/* Ensures that the times of the current and later log entries are not before `now`. */
static inline void entry_time_advance(struct shard *s, struct wall_time now)
{
    if (now.ms > s->next_entry.time.ms) s->next_entry.time = now;
    if (now.ms > s->commit_clock.next_ms && shard_is_time_agreed(s))
        s->commit_clock.next_ms = now.ms;
}

/* Returns whether changed keys must be recorded for client-side caching. */
static inline bool notifications_is_tracking(const struct shard *s)
{
    return UNLIKELY(s->config.notifications != NULL && s->config.notifications->is_tracking);
}

/* A burst of snapshot data is at most 1/10 of the bytes allowed per second, or one piece
 * if that is larger. */
enum { BURSTS_PER_SECOND = 10 };
