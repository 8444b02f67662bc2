/* SPDX-License-Identifier: Apache-2.0 */
/* The state and the functions that the files behind apply.h share.
 *
 * The "position keyspace" stores the position. It is `default`, or the keyspace that --db names for
 * database 0. The "targets" are the keyspaces that become mirrors. If the position keyspace is
 * `default`, those are all keyspaces of MODE raft and primary, because a key's prefix can select
 * any of them. Otherwise they are the keyspaces that --db names. multi_targets.c says which
 * keyspaces of MODE multi are targets.
 *
 * The stored position is one of these texts:
 *
 *   loading NUMBER                  NUMBER identifies the process that loads
 *   ID OFFSET DATABASE
 *   ID OFFSET DATABASE N KEYSPACE   the next command is a SWAPDB that may have been
 *                                   executed; before it, KEYSPACE was database N
 *
 * While keys are stale (stale_keys.h), "+TOKEN:APPLIED" directly follows DATABASE. TOKEN identifies
 * the process, and APPLIED is the offset from which that process continues. */
#pragma once

#include "migrate/apply/apply.h"
#include "migrate/apply/module_commands.h"
#include "migrate/apply/rounded_keys.h"
#include "migrate/apply/stale_keys.h"
#include "migrate/apply/translate.h"

enum { POSITION_TEXT_MAX = 256, APPLY_LABEL_MAX = 48 };

/* One command of the stream that is not committed yet. */
struct queued_command {
    size_t translated_bytes;
    uint32_t n_commands;
    uint32_t target_database; /* The database in sennit. */
    uint32_t source_database; /* The source's selected database after the command. */
    uint64_t end_offset;      /* The replication offset after the command. */
    bool in_multi;            /* More commands of the same MULTI follow this command. */
    /* See struct translation. */
    bool is_cross_shard, needs_copy;
    uint32_t copy_database;
    /* The beginning of the command's name and first argument, for an error. */
    uint8_t label_len;
    uint8_t label[APPLY_LABEL_MAX];
};

enum { PROMOTIONS_MAX = 64, APPLY_PATIENCE_MS = 120000 };

struct mirror_census {
    uint32_t n_mirrors;
    char writable[MANIFEST_NAME_MAX + 1]; /* A target that is not a mirror, or empty. */
};

/* The state of shard_parts.h. */
struct shard_parts {
    bool is_loaded;
    struct buf list; /* An array of struct shard_part. */
    struct buf rest; /* The batch's commands that belong to no part. */
    unsigned rest_database;
    uint64_t claim_ms; /* When a waiting import next calls multi_targets_claim(). */
};

struct applier {
    struct mem mem;
    struct import_target target;
    const char *position_keyspace;
    unsigned position_database;
    char position_name[POSITION_TEXT_MAX];
    /* The name and the value of the record for apply_use_slot_layout(). The value may be empty. */
    char slot_layout_name[POSITION_TEXT_MAX], slot_layout[17];
    char switch_name[POSITION_TEXT_MAX]; /* See apply_records.c. */
    bool has_slots;
    uint8_t slots[APPLY_SLOT_BITMAP_BYTES];
    /* Identifies this process between apply_begin_snapshot() and apply_end_snapshot(). Else
     * empty. */
    char loader_id[17];

    char position_text[POSITION_TEXT_MAX]; /* The position as last read or committed. */
    struct import_position committed;      /* The same position, parsed. */

    /* The stream's state after the last added command. */
    uint32_t source_database;
    bool in_multi;
    struct translation translation;
    struct module_commands *modules;
    size_t translation_start; /* The offset in `commands` of the newest translation. */
    struct buf queue;         /* An array of struct queued_command. */
    struct buf commands;      /* Their translations. */
    uint32_t n_in_flight;     /* The number of queued commands in the current batch. */
    size_t in_flight_bytes;   /* The total size of those commands after translation. */
    /* The most commands per batch. Halved after a failure, to find the failing command. */
    uint32_t batch_max;
    struct stale_keys stale;
    struct rounded_keys rounded_keys;
    struct shard_parts parts;

    uint64_t n_connections; /* The connections to sennit so far. */
    struct buf request;
    uint32_t n_replies; /* The number of replies that `request` gets. */
    /* The state of the retries. retry.deadline_ms is 0 if the last attempt succeeded. */
    struct retry retry;
    uint64_t patience_ms; /* How long a temporary error is retried. */
    uint64_t log_wait_ms; /* When a live import next logs that it is waiting. */
    char error[2 * LINK_ERROR_MAX];
    /* The connections on which apply_promote_keyspaces() waits for a reply. */
    struct resp_client promotion_clients[PROMOTIONS_MAX];
    uint32_t n_promotions;

    /* The results of walks over the targets. */
    struct buf target_names;  /* A blob for each target. */
    uint64_t harmless_epochs; /* The hash of the epochs that were last found to be unchanged. */
};

/* ---- apply_link.c: requests to sennit ---- */

/* Sets the error and returns APPLY_FAILED. */
PRINTF_LIKE(2, 3) enum apply_result apply_fail(struct applier *a, const char *format, ...);
/* Executes an idempotent command in a database. Returns NULL and sets the error if the
 * command fails permanently. */
const struct resp_value *apply_call(struct applier *a, unsigned database, const struct bytes *args,
                                    uint32_t n_args);
/* Works like apply_call(), for commands that are encoded as RESP. Returns the last reply. */
const struct resp_value *apply_call_pipeline(struct applier *a, unsigned database,
                                             struct bytes commands);
/* Works like apply_call(), for a list of strings that ends with NULL. */
const struct resp_value *apply_call_strings(struct applier *a, unsigned database, int n,
                                            const char *const *words);
#define APPLY_CALL(a, database, ...) apply_call_strings(a, database, COMMAND_WORDS(__VA_ARGS__))
/* Waits before another attempt. Returns false if the attempts have lasted too long. */
MUST_USE bool apply_wait_to_retry(struct applier *a);

enum batch_outcome {
    BATCH_COMMITTED,
    BATCH_UNKNOWN,  /* The batch may have been applied, and can be sent again. */
    BATCH_NO_SPACE, /* Nothing was applied, and the import waits for memory or disk space. */
    BATCH_POSITION_MOVED,
    BATCH_NOT_MIRROR,
    BATCH_REFUSED, /* A command has failed, or the batch is too large. */
};
/* Begins a transaction in a->request that sets the stored replication position to `next`. */
void apply_txn_begin(struct applier *a, const char *next);
/* Works like apply_txn_begin(), for the position `name` in a database. */
void apply_txn_begin_at(struct applier *a, unsigned database, const char *name, const char *old,
                        const char *next);
/* Adds commands that are encoded as RESP to the transaction. */
void apply_txn_add(struct applier *a, struct bytes commands);
/* Adds a SELECT to the transaction. */
void apply_txn_select_database(struct applier *a, unsigned database);
/* Ends the transaction and sends it. apply_txn_receive() reports any failure. */
void apply_txn_send(struct applier *a);
/* Waits for the transaction's result. Sets the error unless it is BATCH_COMMITTED. */
enum batch_outcome apply_txn_receive(struct applier *a);
/* Executes `commands` in a database and changes the position to `next`, in one transaction.
 * `commands` is encoded as RESP, and may be empty. */
MUST_USE enum apply_result apply_commit_position(struct applier *a, const char *next,
                                                 unsigned database, struct bytes commands);

/* Formats a position in the phase APPLY_PHASE_FOLLOWING. */
void apply_format_position(char text[POSITION_TEXT_MAX], const char *id, uint64_t offset,
                           uint32_t database);
/* Changes a position from apply_format_position() to say that keys are stale since an offset. */
void apply_mark_position_stale(const struct applier *a, char text[POSITION_TEXT_MAX],
                               uint64_t since_offset);
/* Parses `text` and sets a->position_text and a->committed. Does not contact sennit. */
void apply_cache_position(struct applier *a, const char *text);
/* Reads the stored position into `text`. Sets *is_mirror to the MIRROR option of the position
 * keyspace. */
MUST_USE bool apply_fetch_position(struct applier *a, char text[POSITION_TEXT_MAX],
                                   bool *is_mirror);
/* Works like apply_fetch_stored() in the position keyspace. Follows that keyspace if another import
 * process applies a SWAPDB meanwhile. */
MUST_USE bool apply_fetch_record(struct applier *a, const char *name, char *out, size_t size);
/* Copies the text that MIRROR POSITION returns for `name` to `out`. */
MUST_USE bool apply_fetch_stored(struct applier *a, unsigned database, const char *name, char *out,
                                 size_t size);

/* ---- apply_queue.c: batches ---- */

/* Queues the commands that a->translation has produced for the stream's command `args`. */
MUST_USE enum apply_result apply_queue_add(struct applier *a, const struct bytes *args,
                                           uint32_t n_args, uint64_t offset);
/* Commits the queued commands. Commits those of an unfinished MULTI only if `includes_open_multi`
 * is set. */
MUST_USE enum apply_result apply_queue_commit(struct applier *a, bool includes_open_multi);
/* Discards the queued commands. */
void apply_queue_clear(struct applier *a);

/* ---- apply_keyspaces.c: the targets ---- */

/* A target during a walk over the targets. */
struct visited_target {
    const char *name;
    bool is_mirror;
    void *context; /* The same for the whole walk. */
};

/* A callback for each target. Returns false after setting the error. */
typedef bool target_visitor(struct applier *a, struct visited_target t);
/* Calls `visit` for each target. */
MUST_USE enum apply_result apply_visit_targets(struct applier *a, target_visitor *visit,
                                               void *context);
/* Calls `visit` if the keyspace `name` is a target. */
MUST_USE bool apply_visit_if_target(struct applier *a, const char *name, target_visitor *visit,
                                    void *context);
/* Adds the target to the struct mirror_census that is the context. */
target_visitor apply_count_target;
/* Counts the targets that are mirrors, and names one that is not. */
MUST_USE bool apply_count_mirrors(struct applier *a, struct mirror_census *out);
/* Fails unless every replica of the MODE multi mirrors soon has all imported writes. */
MUST_USE enum apply_result apply_await_multi_replicas(struct applier *a);
/* Deletes the source's keys in one of its databases, or in all if `only_database` is NULL. */
MUST_USE enum apply_result apply_delete_source_keys(struct applier *a,
                                                    const uint32_t *only_database);
/* Gives the connection the name by which other imports see that this one is loading. */
bool apply_set_client_name(struct cluster_link *l);

/* ---- apply_records.c ---- */

/* Stores the shards' current epochs, for apply_check_lost_writes(). */
MUST_USE enum apply_result apply_record_epochs(struct applier *a);
/* Stores the layout that apply_use_slot_layout() was given, if any. */
MUST_USE enum apply_result apply_record_slot_layout(struct applier *a);
