/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the rules EV1 to EV5 of eviction_check.h. */
#include "sim/checkers/eviction_check.h"

#include <inttypes.h>

#include "context/context.h"
#include "meta/former_shard.h"
#include "replication/raft/raft.h"
#include "shard/evict/limit.h"
#include "shard/evict/orders.h"
#include "shard/keyspace_error.h"
#include "shard/reshard/reshard.h"
#include "shard/txn/txn.h"
#include "sim/checkers/raft/checks.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum {
    SHARDS_MAX = 256, /* The limit also counts shards that a resharding has replaced. */
    BYTES_PER_KEY = 64,
    /* A wrong size or a missing key stays wrong, so the slow checks need not run often. */
    RECOUNT_INTERVAL_ENTRIES = 32,
    COMPARE_INTERVAL_ITERATIONS = 128,
};

/* The keyspace options of a replica, which KEYSPACE ALTER changes during the run. */
struct eviction_options {
    uint64_t limit_bytes, floor_bytes;
    enum evict_policy policy;
};

/* The checker's record of one log index. */
struct index_record {
    /* The term of the last leader that created an entry at this index, and that leader's
     * options. The term is 0 if the options changed in the same iteration. */
    struct term term;
    struct eviction_options options;
    uint64_t n_keys; /* The number of keys in the model after the committed entry. */
};

struct shard_model {
    struct group_id group;
    /* A resharding has replaced the shard, although some servers may not know that yet. */
    bool is_retired;
    struct store *store;
    struct log_index applied;
    struct shard_size size;   /* The logged size. */
    uint64_t bytes_before;    /* The logged size before the last command entry. */
    struct buf index_records; /* A struct index_record for each log index. */
    struct {
        struct eviction_options options;
        struct log_index last;
        uint32_t inspections;
    } replicas[PLAN_MACHINES_MAX]; /* Each replica at its previous inspection. */
};

struct eviction_check {
    struct world *world;
    struct eviction_listener listener;
    struct shard_model models[SHARDS_MAX];
    uint32_t n_models;
};

struct eviction_check *eviction_check_new(struct world *w, struct eviction_listener listener)
{
    struct eviction_check *c = mem_alloc_zeroed(&w->mem, sizeof *c);

    c->world = w;
    c->listener = listener;
    return c;
}

static struct shard_model *find_or_add_model(struct eviction_check *c, struct group_id group)
{
    struct mem *mem = &c->world->mem;
    bool found;

    for (uint32_t i = 0; i < c->n_models; i++)
        if (c->models[i].group.v == group.v) return &c->models[i];
    check(c->n_models < SHARDS_MAX);
    const struct store_config config = {.kv = kv_memory_as_kv(kv_memory_new(mem)), .mem = mem};
    /* A new shard starts with an empty checkpoint at index 1. */
    c->models[c->n_models] = (struct shard_model){.group = group,
                                                  .store = store_open(&config, &found),
                                                  .applied = {1},
                                                  .index_records = buf_new(mem)};
    return &c->models[c->n_models++];
}

static struct index_record *index_record_at(struct shard_model *model, struct log_index index)
{
    while (model->index_records.len <= index.v * sizeof(struct index_record))
        buf_put(&model->index_records, &(struct index_record){.n_keys = 0},
                sizeof(struct index_record));
    return (struct index_record *)(void *)model->index_records.at + index.v;
}

[[noreturn]] static void fail_eviction_rule(struct world *w, const struct shard_model *model,
                                            const char *rule, const char *what, struct bytes key)
{
    world_fail(w, "group %" PRIu32 ", index %" PRIu64 ", size %" PRIu64 ": %.*s %s (%s)",
               model->group.v, model->applied.v, model->size.bytes, (int)key.len,
               (const char *)key.at, what, rule);
}

/* ---- the model's items ---- */

struct item_iter {
    struct key_position at;
    uint32_t skip;
    struct bytes key;
    struct item item;
};

static bool item_iter_next(struct store *store, struct item_iter *x)
{
    const struct key_position from = x->at;

    if (!store_next_key(store, from, x->skip, &x->at, &x->key, &x->item)) return false;
    x->skip = x->at.v == from.v ? x->skip + 1 : 1;
    return true;
}

static void check_logged_size(struct world *w, const struct shard_model *model)
{
    uint64_t bytes = 0;

    if (!model->size.is_complete) return;
    for (struct item_iter x = {.at = {0}}; item_iter_next(model->store, &x);)
        bytes += BYTES_PER_KEY + x.key.len + x.item.value.len;
    for (struct item_iter x = {.at = {(uint64_t)POSITION_PAGE << KEY_POSITION_BITS}};
         item_iter_next(model->store, &x);)
        bytes += x.item.value.len;
    w->report.marks[MARK_size_recounts]++;
    if (bytes != model->size.bytes)
        world_fail(w,
                   "group %" PRIu32 ", index %" PRIu64 ": the logged size is %" PRIu64
                   ", but a recount gives %" PRIu64 " (EV2)",
                   model->group.v, model->applied.v, model->size.bytes, bytes);
}

/* Returns whether a transaction's record (shard/txn/txn.h) locks the key. The records of
 * this workload have one part. */
static bool txn_record_locks_key(struct bytes item_key, struct bytes value, struct bytes key)
{
    struct txn_record_key record_key;
    struct txn_record record;
    uint32_t part, n_claims;
    uint64_t claim;

    check(txn_parse_item_key(item_key, &record_key, &part) && part == 0 &&
          txn_parse_record(&record_key, value, &record));
    if (record.state != TXN_PREPARED) return false;
    struct cursor in = cursor_of(record.rest);
    check(get_u32(&in, &n_claims));
    for (uint32_t i = 0; i < n_claims && get_u64(&in, &claim); i++)
        if (claim == txn_claim_for_key(key, true) || claim == txn_claim_for_key(key, false))
            return true;
    return false;
}

static bool is_key_locked(const struct shard_model *model, struct bytes key)
{
    struct item_iter x = {.at = system_kind_start(SYSTEM_TXN)};

    while (item_iter_next(model->store, &x) && x.key.at[0] == SYSTEM_TXN)
        if (txn_record_locks_key(x.key, x.item.value, key)) return true;
    return false;
}

/* ---- committed entries ---- */

/* Checks an eviction before it is applied, and subtracts the key from the size. `options`
 * is NULL if the leader's options are unknown. */
static void check_eviction(struct eviction_check *c, struct shard_model *model,
                           const struct eviction_options *options, struct bytes key)
{
    struct world *w = c->world;
    struct bytes dead;
    struct item item;

    if (!store_find(model->store, key, &item))
        fail_eviction_rule(w, model, "EV3", "is evicted, but does not exist", key);
    if (is_key_locked(model, key))
        fail_eviction_rule(w, model, "EV3", "is evicted, but a transaction has locked it", key);
    if (options != NULL && (options->policy == EVICT_NONE ||
                            (evict_is_volatile(options->policy) && item.expires_at_ms == 0)))
        fail_eviction_rule(w, model, "EV3", "is evicted, but the policy does not allow that", key);
    if (options != NULL && (options->limit_bytes == 0 || model->size.bytes <= options->floor_bytes))
        fail_eviction_rule(w, model, "EV4", "is evicted, but the size is within the limit", key);
    if (store_find_deleted_tree(model->store, &dead))
        fail_eviction_rule(w, model, "EV4", "is evicted before all deleted pages are swept", key);
    model->size.bytes -= BYTES_PER_KEY + key.len + item.value.len;
    w->report.marks[MARK_evictions]++;
    c->listener.on_evicted(c->listener.ctx, key);
}

static bool is_system_effect(const struct effect *e, uint8_t kind)
{
    return (e->flags & EFFECT_SYSTEM) != 0 && e->kind != EFFECT_FREE_PAGES && e->key.at[0] == kind;
}

static void check_admission(struct world *w, const struct shard_model *model, uint64_t limit,
                            struct bytes payload)
{
    struct cursor in = entry_effects_cursor(payload, NULL);
    struct bytes created = {0};
    struct effect e;

    if (limit == 0 || !model->size.is_complete) return;
    if (model->size.bytes * 100 <= limit * 105 || model->bytes_before * 100 <= limit * 105) return;
    while (effect_decode(&in, &e) == EFFECT_OK) {
        if (EXEMPT(transaction_above_limit, is_system_effect(&e, SYSTEM_TXN))) return;
        if (e.kind == EFFECT_PUT && (e.flags & (EFFECT_CREATED | EFFECT_SYSTEM)) == EFFECT_CREATED)
            created = e.key;
    }
    /* The keys "own:f..." are exempt. workloads/admin/reshard_writer.h creates them with RENAME,
     * which may run without waiting for eviction. */
    if (created.len > 0 && !EXEMPT(rename_above_limit, bytes_start_with(created, "own:f")))
        fail_eviction_rule(w, model, "EV5", "is created above 105 % of the limit", created);
}

static void stage_in_model(struct shard_model *model, struct log_index index,
                           const struct effect *e)
{
    if (is_system_effect(e, SYSTEM_SIZE))
        model->size = (struct shard_size){e->value.len > 0 ? load_u64le(e->value.at) : 0,
                                          e->value.len == sizeof(uint64_t)};
    store_stage(model->store, index, e);
}

static void apply_entry_to_model(struct eviction_check *c, struct shard_model *model,
                                 const struct raft_entry *entry)
{
    const struct index_record *logged = index_record_at(model, entry->index);
    /* An entry that a resharding has imported needs no check, because its writes and evictions were
     * checked in the source shard. */
    const bool is_imported = reshard_entry_is_batch(entry->payload);
    const struct eviction_options *options = logged->term.v == entry->term.v && !is_imported
                                                 ? &logged->options
                                                 : NULL;
    struct cursor in = entry_effects_cursor(entry->payload, NULL);
    struct effect e;

    if (!EXEMPT(unknown_eviction_options, options == NULL))
        check_admission(c->world, model, options->limit_bytes, entry->payload);
    model->bytes_before = model->size.bytes;
    while (effect_decode(&in, &e) == EFFECT_OK) {
        if (e.kind == EFFECT_DELETE && (e.flags & EFFECT_EVICTED) != 0 && !is_imported)
            check_eviction(c, model, options, e.key);
        stage_in_model(model, entry->index, &e);
    }
    store_commit(model->store, entry->index);
}

/* Starts the model after the entries that the replica has compacted before the clients
 * began. Those entries store no keys, but may store the shard's size. */
static void skip_setup_entries(struct shard_model *model, struct shard *s)
{
    static const uint8_t size_key[] = {SYSTEM_SIZE};
    const struct bytes key = {size_key, sizeof size_key};
    struct store *store = shard_store(s);
    struct item item;

    if (model->applied.v != 1 || shard_raft_status(s).base.v <= 1 || store_key_count(store) > 0)
        return;
    model->applied = shard_applied_index(s);
    if (!store_find_system_item(store, key, &item)) return;
    stage_in_model(model, item.changed_at_index,
                   &(struct effect){.kind = EFFECT_PUT,
                                    .flags = EFFECT_SYSTEM | EFFECT_CREATED,
                                    .type = item.type,
                                    .key = key,
                                    .value = item.value});
    store_commit(model->store, item.changed_at_index);
}

static void apply_committed_entries(struct eviction_check *c, struct shard_model *model,
                                    const struct shard *s, struct log_index commit)
{
    struct raft_entry entry;

    while (model->applied.v < commit.v) {
        model->applied.v++;
        if (!raft_entry_at(shard_raft(s), model->applied, &entry))
            world_fail(c->world, "the eviction checker has missed entry %" PRIu64,
                       model->applied.v);
        if (entry.kind == RAFT_COMMAND) apply_entry_to_model(c, model, &entry);
        index_record_at(model, model->applied)->n_keys = store_key_count(model->store);
        if (model->applied.v % RECOUNT_INTERVAL_ENTRIES == 0) check_logged_size(c->world, model);
    }
}

/* ---- replicas ---- */

/* Records the options under which a leader has created its new entries. */
static void record_leader_options(struct shard_model *model, const struct machine *m,
                                  const struct shard *s, const struct raft_info *info)
{
    const struct eviction_options now = {shard_data_limit(s), shard_evict_floor(s),
                                         shard_evict_policy(s)};
    const struct eviction_options before = model->replicas[m->index].options;
    const bool is_certain = now.limit_bytes == before.limit_bytes && now.policy == before.policy;

    for (struct log_index i = {model->replicas[m->index].last.v + 1};
         info->role == RAFT_LEADER && i.v <= info->last.v; i.v++) {
        if (i.v <= model->applied.v || raft_term_at(shard_raft(s), i).v != info->term.v) continue;
        index_record_at(model, i)->term.v = is_certain ? info->term.v : 0;
        index_record_at(model, i)->options = now;
    }
    model->replicas[m->index].options = now;
    model->replicas[m->index].last = info->last;
}

static void compare_replica_with_model(struct world *w, struct shard_model *model,
                                       const struct machine *m, struct shard *s)
{
    struct store *store = shard_store(s);
    const struct log_index applied = shard_applied_index(s);
    struct term term;
    uint64_t keys;

    /* Skip the comparison if the store holds changes beyond the applied index: staged writes, a
     * partly applied entry or a partly written checkpoint. */
    if (store_has_staged(store) || shard_has_partial_entry(s) ||
        store_partial_checkpoint_index(store, &term).v > applied.v)
        return;
    const bool compares_digests =
        applied.v == model->applied.v &&
        ++model->replicas[m->index].inspections % COMPARE_INTERVAL_ITERATIONS == 0;
    if (store_key_count(store) != index_record_at(model, applied)->n_keys ||
        (compares_digests &&
         checks_store_digest(w, store, &keys) != checks_store_digest(w, model->store, &keys)))
        world_fail(w,
                   "group %" PRIu32 ", index %" PRIu64 ": the data of %s differs from the "
                   "log, with %" PRIu64 " and %" PRIu64 " keys (EV1)",
                   model->group.v, applied.v, m->name, store_key_count(store),
                   index_record_at(model, applied)->n_keys);
}

static void retire_model(struct eviction_check *c, struct group_id group)
{
    for (uint32_t i = 0; i < c->n_models; i++)
        if (c->models[i].group.v == group.v) c->models[i].is_retired = true;
}

static bool is_replaced(const struct world *w, struct group_id group,
                        const struct meta_keyspace *own)
{
    const struct meta *newest = reshard_newest_meta(w);
    const struct meta_shard *record = newest != NULL ? meta_shard(newest, group) : NULL;

    return newest != NULL && (record == NULL || record->keyspace != own->id);
}

void eviction_check_after_iteration(struct eviction_check *c, const struct machine *m)
{
    const struct meta *meta = &m->process->server->meta;
    const struct meta_keyspace *own = meta_keyspace_by_name(meta, BYTES_OF("own"));
    struct shard *s;

    if (own == NULL) return;
    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;) {
        const struct meta_keyspace *k = keyspace_of_group(meta, shard_group(s));
        if (k != NULL && meta_is_former_shard(meta_shard(meta, shard_group(s))))
            retire_model(c, shard_group(s));
        const bool is_destination = k == &meta->staging && meta->reshard.keyspace == own->id &&
                                    group_range_has(meta->reshard.destinations, shard_group(s));
        if (k != own && !is_destination) continue;
        /* The model ends at the cutover, of which a restarted server may not know yet. */
        if (k == own && is_replaced(c->world, shard_group(s), own)) continue;
        struct shard_model *model = find_or_add_model(c, shard_group(s));
        if (model->is_retired) continue;
        const struct raft_info info = shard_raft_status(s);
        skip_setup_entries(model, s);
        record_leader_options(model, m, s, &info);
        apply_committed_entries(c, model, s, info.commit);
        if (!EXEMPT(unreadable_store, m->has_flipped_byte))
            compare_replica_with_model(c->world, model, m, s);
    }
}

bool eviction_check_is_within_limit(struct eviction_check *c, uint64_t limit_bytes)
{
    const struct meta *meta = reshard_newest_meta(c->world);
    const struct meta_keyspace *own = meta_keyspace_by_name(meta, BYTES_OF("own"));
    uint64_t total = 0;

    for (uint32_t i = 0; i < own->policy.shards; i++) {
        const struct shard_model *model = find_or_add_model(
            c, meta_keyspace_shard_at(meta, own->id, i)->group);
        total += model->size.bytes;
        if (!model->size.is_complete || total > limit_bytes) return false;
        check_logged_size(c->world, model);
    }
    return true;
}
