/* SPDX-License-Identifier: Apache-2.0 */
/* The connection to the target cluster, and a cache of its keyspaces. All calls block.
 *
 * Unless a function says otherwise, it repeats a command after a temporary error, so the command
 * must be idempotent. The result is MIRROR_RETRY only once `deadline_ms` has passed. */
#pragma once

#include "mirror/mirror.h"
#include "mirror/target/record.h"
#include "resp/reply.h"

enum { KEYSPACE_NAME_SIZE = MANIFEST_NAME_MAX + 1, HEARTBEAT_MS = 5000 };

struct target_shard {
    uint32_t first_slot, last_slot;
    /* From MIRROR STATUS. Empty in MODE multi and paxos. */
    char name[MIRROR_NAME_MAX], cursor[MIRROR_CURSOR_MAX + 1];
    /* For transaction.c: the shard's effects, and its cursor after them, or an empty text. */
    struct buf effects;
    char next_cursor[MIRROR_CURSOR_MAX + 1];
};

struct target_keyspace {
    char name[KEYSPACE_NAME_SIZE];
    bool exists; /* If false, the other fields are 0. */
    bool is_mirror, has_leader, is_paxos, is_resharding;
    bool has_keys, was_written; /* When the keyspace was last fetched. */
    uint64_t n_orphans;         /* At that time: the attached keys that a promotion would delete. */
    uint8_t database;
    struct buf policy; /* The options, as in a manifest, with a terminating zero. */
    uint32_t first_shard, n_shards;
    struct target_shard *shards;
    struct mirror_record record; /* Points into `stored`. */
    struct buf stored;
    /* In MODE multi and paxos: the token for MIRROR WRITE, or 0 if a claim is needed. */
    int64_t token;
    bool is_token_new; /* No transaction has used the token yet. */
    /* For transaction.c. */
    bool is_touched;
    struct buf next_stored;
    uint64_t fetched_ms;              /* When `policy` was fetched. */
    uint64_t data_bytes, limit_bytes; /* At that time. 0 without MAXMEMORY and EVICT. */
    /* For page.c. */
    bool has_searched_for_host, has_warned_of_regions;
};

struct target {
    struct mem mem;
    struct cluster_link link;
    struct hmap keyspaces; /* Maps the hash of a name to its struct target_keyspace. */
    char cluster[32];      /* The cluster id in the names of the target's streams. */
    uint64_t deadline_ms;  /* 0 for no limit. */
    uint32_t n_failures;   /* Failed attempts in a row. */
    bool has_selected;     /* The connection may be in another database than 0. */
    /* The reply to the last command of a successful call. Valid until the next call. */
    const struct resp_value *reply;
    struct resp_value refusal; /* The first error reply of a failed call, or VALUE_NULL. */
    char refusal_text[LINK_ERROR_MAX];
    char error[LINK_ERROR_MAX + 256];
    uint32_t *slot_tags; /* For each hash slot, a number that hashes to it. NULL until needed. */
};

/* Commands that are sent together. */
struct pipeline {
    struct buf bytes;
    uint32_t n_commands;
    int database; /* The database that the commands so far have selected, or -1. */
    bool starts_in_zero;
};

/* Connects. Call target_close() whatever the result is. `t` must not move. */
enum mirror_result target_open(struct target *t, const struct cli_target *address);
void target_close(struct target *t);
/* Sets t->error and returns `result`. */
PRINTF_LIKE(3, 4)
enum mirror_result target_set_error(struct target *t, enum mirror_result result, const char *format,
                                    ...);

/* Returns MIRROR_RETRY without an error text, for an expected change that needs a new session. */
static inline enum mirror_result target_retry_quietly(struct target *t)
{
    return target_set_error(t, MIRROR_RETRY, "%s", "");
}

/* ---- commands ---- */

struct pipeline pipeline_new(struct target *t);
/* Adds a SELECT, if the pipeline is in another database. */
void pipeline_select(struct target *t, struct pipeline *p, uint8_t database);
void pipeline_add(struct pipeline *p, const struct bytes *args, uint32_t n_args);
/* Sends the commands once. Returns MIRROR_RETRY after a temporary failure, when any of them may
 * have been applied. */
enum mirror_result target_send_once(struct target *t, const struct pipeline *p);
/* Pauses after a temporary failure. Returns false if the deadline has passed. */
bool target_wait_to_retry(struct target *t);
/* Sends one command in the given database, or in any database if that is -1. */
enum mirror_result target_call(struct target *t, int database, const struct bytes *args,
                               uint32_t n_args);
/* Works like target_call(), but the arguments are strings. */
#define TARGET_CALL(t, database, ...) target_call_strings(t, database, COMMAND_WORDS(__VA_ARGS__))
enum mirror_result target_call_strings(struct target *t, int database, int n,
                                       const char *const *args);
/* Works like target_call(), but the arguments are the blobs in `args`. */
enum mirror_result target_call_blobs(struct target *t, struct bytes args);

/* ---- keyspaces ---- */

/* Sets t->cluster. */
enum mirror_result target_identify(struct target *t);
/* Returns a keyspace from the cache, which fetches the keyspace on first use. The struct is valid
 * until target_close(). */
enum mirror_result target_get(struct target *t, struct bytes name, struct target_keyspace **out);
/* Calls target_get() and target_refresh(). */
enum mirror_result target_get_fresh(struct target *t, struct bytes name,
                                    struct target_keyspace **out);
/* Returns a keyspace from the cache, or NULL if the keyspace is not cached or does not exist. */
const struct target_keyspace *target_find(const struct target *t, struct bytes name);
/* Fetches the keyspace again. Keeps the cached cursors if the shards are the same, and the cached
 * record if the keyspace still exists. */
enum mirror_result target_refresh(struct target *t, struct target_keyspace *k);
/* Fetches the options of an existing keyspace again, unless they are less than a second old. */
enum mirror_result target_refresh_options(struct target *t, struct target_keyspace *k);
/* Fetches all keyspaces that are not in the cache. */
enum mirror_result target_get_all(struct target *t);
/* Works like target_get_all(), for the keyspaces whose names start with `prefix`. */
enum mirror_result target_get_by_prefix(struct target *t, const char *prefix);
/* Returns whether a client's use of a numbered database seems to have created the keyspace. Such a
 * keyspace inherits MIRROR yes from `default`, although no mirror copies it. */
bool target_is_unused_database(const struct target_keyspace *k);
/* Iterates over the existing keyspaces in the cache. Start with *at set to 0. */
struct target_keyspace *target_next(const struct target *t, uint64_t *at);
/* Replaces the cached record with the stored one. */
enum mirror_result target_reload_record(struct target *t, struct target_keyspace *k);
/* Stores the keyspace's record, if the stored one still starts with `expected`. */
enum mirror_result target_store_record(struct target *t, const struct target_keyspace *k,
                                       const struct mirror_record *record, struct bytes expected);
/* Gives the keyspace a record with a stamp, if it has none. Every later promotion then changes the
 * record, and so makes the next transaction fail. */
enum mirror_result target_ensure_stamp(struct target *t, struct target_keyspace *k, uint64_t stamp);
/* Writes the name of the keyspace's record to `out`, and returns the record's database. */
uint8_t target_record_name(const struct target *t, const struct target_keyspace *k,
                           char out[MIRROR_RECORD_NAME_MAX]);
/* Returns the shard that has a hash slot. */
struct target_shard *target_shard_of_slot(const struct target_keyspace *k, uint32_t slot);
/* Returns a key of the keyspace in the given hash slot. */
struct bytes target_key_in_slot(struct target *t, const struct target_keyspace *k, uint32_t slot,
                                char out[MIRROR_NAME_MAX]);
/* Returns the value for record.cursor_sum, with the next cursors where there are any. */
uint64_t target_cursor_sum(const struct target_keyspace *k);
/* Decodes the state in the keyspace's record. Returns false if there is none. */
bool get_saved_state(const struct target_keyspace *k, struct keyspace_state *out);
