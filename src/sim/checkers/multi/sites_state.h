/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of the MODE multi checker (sites.h), and the functions shared between
 * the files. A site is one server's replica of a MODE multi shard.
 *
 *   sites.c           follows the log of each site: Y1, Y2, Y6, Y9, Y11, Y15
 *   sites_requests.c  matches client writes and checks sessions: Y4, Y5, Y7, Y8
 *   sites_replies.c   compares the replies of sites with the oracle: Y3, Y10
 *   sites_losses.c    decides which writes may be lost: Y10
 *   sites_elements.c  checks collections: Y3, Y12 to Y14, Y16, Y17
 *   sites_merges.c    checks keys whose writes have merge rules: Y3, Y10 */
#pragma once

#include "shard/multi/site.h"
#include "sim/checkers/multi/sites.h"
#include "sim/workloads/reply.h"

enum { TOUCHED_MAX = 16, KEY_TEXT_MAX = 24 };

/* The checker's record of the log of one MODE multi replica (site). */
struct site_log {
    /* entries[i] identifies the entry at log index i + 1: the entry's number in the reference model
     * (oracle.h) plus 1, or 0 for a local entry that is not replicated. */
    uint32_t *entries;
    uint32_t n, cap;
    /* The server process in which the checker last inspected this replica. */
    uint64_t process_id;
    uint64_t halted_process_id; /* The last process whose replica halted while it started. */
    uint64_t durable_index;     /* The highest log index that has ever been durable. */
    const struct shard *shard;
    /* When the replica began to serve requests, or 0 if the replica is not serving. */
    uint64_t serving_since_ns;
    uint64_t n_iterations, n_conflicts;
    /* Version vector of the writes in the log and in received full state transfers. */
    struct oracle_vector seen;
    /* `seen_at_transfer` is the value of `seen` after the last full state transfer. `ever_seen`
     * also includes writes that the replica once had and then lost. */
    struct oracle_vector seen_at_transfer, ever_seen;
    /* The causally stable point that the replica reports: no write concurrent with the
     * log up to this point can still arrive. */
    struct stable_point stable;
    /* The writes in the replica's log up to `stable`. */
    struct oracle_vector stable_vector;
    /* The last two samples of `seen`, taken once per second, newest first. */
    struct oracle_vector seen_samples[2];
    uint64_t sampled_at_ns;
    /* Version vector of the writes that all other replicas had when this replica was
     * created. This replica must have those writes before serving requests. */
    struct oracle_vector required_at_join;
    /* Version vector of the writes that all other replicas had when this replica started with a
     * corrupt log. */
    struct oracle_vector required_after_corruption;
    /* Log index of a checkpoint that is only partly written, or 0 if there is none. */
    struct log_index partial_checkpoint;
    bool is_being_removed, was_disk_restored;
    struct server_id server; /* The server that last had this log. */
    bool has_lost_entries;
    /* The replica's causal replication state machine at the last check. A full state
     * transfer replaces that object, so a changed pointer reveals the transfer. */
    const struct causal *causal;
    int64_t time_us; /* The latest timestamp in the log. */
};

struct site_entry {
    uint64_t hash;
    uint32_t machine; /* The machine that wrote the entry. */
    uint32_t index;   /* The entry's index in that machine's log. */
    /* The entry was lost together with the disk of the only replica that had a copy, apart
     * from replicas that were leaving the shard. */
    bool is_loss_allowed;
    /* The writer's disk is corrupt, but its WAL still had the entry at the last start. */
    bool is_intact_in_wal;
    bool is_in_rollback;
    /* The later entry that has taken this lost entry's dot, or 0. */
    uint32_t dot_reused_by;
};

struct site_key {
    char name[KEY_TEXT_MAX];
    bool has_recorded_ops; /* Clients register every write to this key with sites_invoke_op(). */
    bool is_counter;       /* The key's values are numbers. */
    bool is_collection;
    struct site_element *elements;
    uint32_t n_elements, elements_cap;
    /* Concurrent writes to this key are combined by a merge rule, such as the union for
     * PFADD. See sites_merges.c. */
    bool has_merge_rule;
    /* The key has a write from feature level (data format version) 3. That format has no
     * rule for merging concurrent values, so a concurrent write can overwrite such a
     * write. */
    bool may_lose_writes;
    struct merge_write *merges;
    uint32_t n_merges, merges_cap;
};

struct sites {
    struct world *world;
    bool is_lww, merges_siblings;
    bool is_memory_durability; /* DURABILITY memory: a power cut may lose acknowledged writes. */
    struct group_id group;
    struct oracle *oracle;
    /* The checker's data on each replicated log entry, indexed by the entry's number in
     * the reference model (oracle.h). */
    struct site_entry *entries;
    uint32_t n_entries, entries_cap;
    /* Maps a write's id, which is a (writer index, sequence number) pair, to 1 + the
     * write's index in `entries`. */
    struct hmap entry_by_dot;
    struct hmap chunks; /* The last logged bytes of each chunk of a long string, by its name. */
    struct site_key *keys;
    uint32_t n_keys, keys_cap;
    struct site_op *ops;
    uint32_t n_ops, ops_cap;
    struct site_log logs[PLAN_MACHINES_MAX];
    /* Indexes of the keys that were written in the current event loop iteration. */
    uint32_t touched_keys[TOUCHED_MAX];
    uint32_t n_touched_keys;
    /* In the current event loop iteration, the replica received the removal of a
     * collection element, and the element survived because of a concurrent write. */
    bool has_overruled_removal;
    /* The latest time that any replica has reported as causally stable, meaning that no
     * older write can still arrive. */
    int64_t stable_max_ms;
    struct buf reply, expected;
};

/* ---- sites.c ---- */
/* Returns the index in s->keys of the key with this name. An unknown key is added to the
 * table. */
uint32_t sites_find_or_add_key(struct sites *s, struct bytes name);
/* Converts the logged change `e` into the struct cell_write that the CRDT code (src/crdt)
 * uses. `entry` is the number that the change's log entry has in the reference model
 * (oracle.h). The result is allocated and is never freed. */
const struct cell_write *sites_effect_to_write(struct sites *s, uint32_t entry,
                                               const struct effect *e);
/* Sets `*entry` to the number that the log entry `e` has in the reference model. Returns false if
 * `e` is local or unknown. */
bool sites_find_entry(struct sites *s, const struct raft_entry *e, uint32_t *entry);
/* Appends a version vector as text. */
void sites_format_vector(const struct sites *s, const struct oracle_vector *seen, struct buf *out);

/* Returns whether version vector `a` includes every write in `b`. */
static inline bool oracle_vector_covers(const struct oracle_vector *a,
                                        const struct oracle_vector *b)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (a->n[i] < b->n[i]) return false;
    return true;
}

/* Adds the writes in `more` to the version vector `seen`. */
static inline void oracle_vector_merge(struct oracle_vector *seen, const struct oracle_vector *more)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (more->n[i] > seen->n[i]) seen->n[i] = more->n[i];
}

/* ---- sites_requests.c ---- */
/* Returns the client request that caused the logged change `e`, or NULL if clients do not
 * register writes to this key with sites_invoke_op(). `old` is the key's previous value. Also
 * checks that the request is logged only once and was not rejected, and that an EXEC is
 * one log entry (rules Y4 and Y5 in sites.h). */
const struct site_op *sites_match_effect_to_op(struct sites *s, uint32_t machine, uint32_t entry,
                                               const struct effect *e, struct bytes old);
/* Returns whether the replica made the logged change `e` by itself, without a client
 * request. This happens if a SETRANGE was concurrent with an extension of the key's TTL.
 * The replica then writes the SETRANGE's value again, so that the extension applies to
 * that value (site_ttl_extension.c). */
bool sites_is_rewrite(const struct sites *s, const struct cell_write *w, const struct effect *e);
/* Prints the logged change `e` if --verbose is set. */
void sites_log_effect(struct sites *s, uint32_t machine, const struct effect *e);
/* Fails the run with a message that shows the logged change `e`, followed by `why`. */
[[noreturn]] void sites_fail_effect(struct sites *s, uint32_t machine, const struct effect *e,
                                    const char *why);

/* ---- sites_replies.c ---- */
/* Stores in `out` the expected reply to GET at a replica with the version vector `seen`,
 * and stores the key's full expected state in `item`. Returns false if the key must not
 * exist there. */
bool sites_expected_value(const struct sites *s, uint32_t key, const struct oracle_vector *seen,
                          int64_t now_ms, struct oracle_item *item, struct buf *out);
/* Reads a key from the machine's replica, and fails the run if the replies differ from
 * the reference model (rule Y3 in sites.h). */
void sites_check_key(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key);
/* Runs the read command `id` on `key` directly on a replica, without the network, and
 * parses the reply into `out`. `arg` is an extra argument after the key, or is empty.
 * Returns false if the replica cannot serve the read now. */
bool sites_read_locally(struct sites *s, struct shard *shard, enum command_id id, const char *key,
                        struct bytes arg, struct parsed_reply *out);
/* Fails the run because the reply `got` differs from s->expected. */
void sites_fail_wrong_reply(struct sites *s, uint32_t machine, const char *key, const char *command,
                            const struct parsed_reply *got);

/* ---- sites_losses.c ---- */
/* Records which of the machine's unreplicated writes are intact in its WAL files. */
void sites_inspect_wal(struct sites *s, uint32_t machine);
/* Returns whether faults explain that no replica has the model's entry number `entry`. */
bool sites_is_loss_allowed(const struct sites *s, uint32_t entry);
/* Records each server that is being removed while a fault keeps its writes from the replica on
 * `machine`. The shard then continues without those writes, even if the server soon returns. */
void sites_detect_unreachable_removals(struct sites *s, uint32_t machine);

/* ---- sites_elements.c ---- */
/* Records the logged change `e` to a collection, as part of the model's entry number
 * `entry`. */
void sites_record_element_write(struct sites *s, uint32_t entry, const struct effect *e);
/* Checks a change from a cleanup entry, which a replica writes without a client request.
 * The change must not remove an expired element whose TTL another replica has extended
 * (rule Y13 in sites.h). */
void sites_check_sweep(struct sites *s, uint32_t machine, uint32_t entry, const struct effect *e);
/* Returns whether `e` is the removal of a collection element that still exists on this
 * replica afterwards, because of a concurrent write. */
bool sites_is_removal_overruled(struct sites *s, uint32_t machine, uint32_t entry,
                                const struct effect *e);
/* Checks that no element of the collection is older than a DEL of the key that the
 * replica has seen (rule Y12 in sites.h). */
void sites_check_no_element_before_del(struct sites *s, uint32_t machine, uint32_t key);
/* Checks that the replica knows the amount of every counter reset by a bulk write (rule Y16 in
 * sites.h). Call this only at the end of a run. */
void sites_check_counter_resets(struct sites *s, uint32_t machine, uint32_t key);
/* Checks that every page in the replica's store belongs to a key (rule Y17 in sites.h).
 * Call this only at the end of a run. */
void sites_check_pages(struct sites *s, uint32_t machine, struct store *store);
/* Reads a collection from the machine's replica and checks the replies against the model.
 * Returns whether the key exists there. */
bool sites_check_collection(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key);

/* ---- sites_merges.c ---- */
/* Records the logged change `e` to a key whose concurrent writes are merged instead of
 * overwritten (PFADD, SETBIT or ZADD GT). `seen` is the writing replica's version vector,
 * including the earlier writes in the same log entry. */
void sites_record_merge_write(struct sites *s, uint32_t key, uint32_t entry,
                              const struct oracle_vector *seen, const struct effect *e);
/* Reads a key that has a merge rule from the machine's replica, and checks the reply.
 * Returns whether the key exists there. */
bool sites_check_merged_key(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key);
/* Checks that all replicas agree on a key whose concurrent writes are merged, such as a
 * HyperLogLog. Call this at the end of a run for each machine in order. The machine's
 * replica is compared with the replicas on lower-numbered machines. */
void sites_check_merged_key_agrees(struct sites *s, uint32_t machine, uint32_t key);
