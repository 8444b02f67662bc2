/* SPDX-License-Identifier: Apache-2.0 */
/* Follows the log of each MODE multi replica (site), records new writes in the reference model
 * (oracle.h), and checks the order in which replicas receive writes. sites.h lists the rules. */
#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "context/context.h"
#include "controller/controller.h"
#include "crdt/array_insert.h"
#include "crdt/lifetime.h"
#include "data/multi/extents.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/replica/corruption.h"
#include "shard/replica/repair.h"
#include "sim/checkers/multi/sites_state.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/workloads/basic_clients.h"

struct sites *sites_new(struct world *w)
{
    const char *policy = test_keyspace_policy(w);

    if ((w->plan->traits & PLAN_MULTI) == 0) return NULL;
    struct sites *s = mem_alloc_zeroed(&w->mem, sizeof *s);
    s->world = w;
    s->is_lww = strstr(policy, "lww") != NULL;
    s->merges_siblings = strstr(policy, "merge") != NULL;
    s->is_memory_durability = strstr(policy, "memory") != NULL;
    s->oracle = oracle_new(&w->mem, s->is_lww);
    s->entry_by_dot = hmap_new(&w->mem);
    s->chunks = hmap_new(&w->mem);
    s->reply = buf_new(&w->mem);
    s->expected = buf_new(&w->mem);
    return s;
}

uint32_t sites_find_or_add_key(struct sites *s, struct bytes name)
{
    for (uint32_t i = s->n_keys; i-- > 0;)
        if (bytes_equal(name, bytes_of_str(s->keys[i].name))) return i;
    check(name.len < KEY_TEXT_MAX);
    s->keys = array_insert_gap(&s->world->mem, s->keys, &s->n_keys, &s->keys_cap, s->n_keys,
                               sizeof *s->keys);
    struct site_key *k = &s->keys[s->n_keys - 1];
    *k = (struct site_key){0};
    snprintf(k->name, sizeof k->name, "%.*s", (int)name.len, (const char *)name.at);
    k->is_collection = strncmp(k->name, "own:c", 5) == 0;
    k->has_merge_rule = strncmp(k->name, "own:m", 5) == 0;
    k->is_counter = strncmp(k->name, "own:n", 5) == 0;
    k->has_recorded_ops = k->is_counter || strncmp(k->name, "own:t", 5) == 0;
    return s->n_keys - 1;
}

struct shard *sites_find_replica(const struct world *w, uint32_t machine)
{
    const struct machine *m = &w->machines[machine];

    return w->sites->group.v == 0 ? NULL : machine_find_replica(m, w->sites->group);
}

void sites_format_vector(const struct sites *s, const struct oracle_vector *seen, struct buf *out)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (seen->n[i] > 0)
            buf_putf(out, " %" PRIx64 ":%" PRIu16, oracle_writer_id(s->oracle, i), seen->n[i]);
}

/* ---- log entries ---- */

struct decoded_entry {
    /* `writer` is an index from oracle_writer_index(). `first_seq` is the sequence number of the
     * entry's first change. */
    uint32_t writer, first_seq;
    uint16_t n_changes;
    int64_t time_us;
    uint64_t hash;
    struct cursor effects;
};

/* Decodes a log entry into `out`. Returns false if the entry is local, meaning that other
 * replicas do not receive the entry. */
static bool decode_replicated_entry(struct sites *s, const struct raft_entry *e,
                                    struct decoded_entry *out)
{
    uint64_t writer, n, time_us, hash;
    struct effect effect;
    struct bytes meta;

    out->effects = entry_effects_cursor(e->payload, &meta);
    if (e->kind != RAFT_COMMAND || meta.len == 0) return false;
    struct cursor in = cursor_of(meta);
    const bool ok = get_u16(&in, &out->n_changes) && get_u64(&in, &writer) && get_varint(&in, &n) &&
                    get_u64(&in, &time_us);
    check(ok && n + out->n_changes <= UINT16_MAX);
    hash = hash64(meta);
    /* Hash the entry's changes (effects) without their flags, because the flags of the
     * same change differ between replicas. */
    for (struct cursor c = out->effects; effect_decode(&c, &effect) == EFFECT_OK;) {
        const uint64_t parts[] = {hash,
                                  (uint64_t)effect.kind,
                                  hash64(effect.key),
                                  hash64(effect.value),
                                  hash64(effect.meta),
                                  (uint64_t)effect.expires_at_ms,
                                  (uint64_t)effect.delta};
        hash = hash64((struct bytes){(const uint8_t *)parts, sizeof parts});
    }
    out->writer = oracle_writer_index(s->oracle, writer);
    out->first_seq = (uint32_t)n;
    out->time_us = (int64_t)time_us;
    out->hash = hash;
    return true;
}

static uint64_t dot_key(uint32_t writer, uint32_t n)
{
    return (uint64_t)(writer + 1) << 32 | n;
}

bool sites_find_entry(struct sites *s, const struct raft_entry *e, uint32_t *entry)
{
    struct decoded_entry c;

    if (!decode_replicated_entry(s, e, &c)) return false;
    const uintptr_t known = (uintptr_t)hmap_find(&s->entry_by_dot, dot_key(c.writer, c.first_seq));
    *entry = (uint32_t)known - 1;
    return known != 0 && s->entries[*entry].hash == c.hash;
}

const struct cell_write *sites_effect_to_write(struct sites *s, uint32_t entry,
                                               const struct effect *e)
{
    const struct oracle_write *of = oracle_get_entry(s->oracle, entry);
    const struct stamp stamp = {.dot = {oracle_writer_id(s->oracle, of->writer), of->first_seq},
                                .time = of->time_us};
    struct cell_write *w = mem_alloc(&s->world->mem, sizeof *w + e->meta.len);
    struct effect copy = *e;

    if (e->meta.len > 0) copy.meta.at = memcpy(w + 1, e->meta.at, e->meta.len);
    copy.value.at = NULL;
    *w = site_effect_to_write(&copy, &stamp);
    (void)site_effect_cell_name(&copy, w);
    return w;
}

/* Checks that the logged change `e` uses no format of feature level (data format version)
 * 4 or 6 while some server supports only an older level (rule Y15 in sites.h). */
static void check_feature_level(struct sites *s, uint32_t machine, uint32_t entry,
                                const struct effect *e)
{
    struct dot retained[CELL_RETAINED_MAX], ttl_source;
    struct lifetime_write g;
    uint32_t level = META_FEATURE_LEVEL_MAX;

    for (uint32_t i = 0; i < s->world->plan->machines; i++)
        if (s->world->machines[i].feature_level < level)
            level = s->world->machines[i].feature_level;
    if (level >= META_FEATURE_LIFETIMES) return;
    const struct cell_write *w = sites_effect_to_write(s, entry, e);
    if (!site_is_bulk_effect(e) && write_find_lifetime(w, &g))
        world_fail(s->world, "s%" PRIu32 " has used feature level 6 too early (Y15)", machine + 1);
    if (level >= META_FEATURE_MERGE) return;
    if (site_is_bulk_effect(e) || write_merge_rule(w).len > 0 ||
        (w->kind == WRITE_EXPIRY && e->field.len > 0) ||
        (w->kind == WRITE_ADD &&
         (e->value.len > 0 || write_retained_rows(w, retained, &ttl_source) > 0 ||
          ttl_source.n > 0)))
        world_fail(s->world, "s%" PRIu32 " has used feature level 4 too early (Y15)", machine + 1);
}

/* Records `e` and returns true if it writes a chunk of a long string. */
static bool record_chunk(struct sites *s, const struct effect *e)
{
    if (e->field.len == 0 || (e->meta.at[0] & SITE_META_TYPE_MASK) != ITEM_CHUNKED_STRING)
        return false;
    uint8_t *bytes = mem_alloc_zeroed(&s->world->mem, EXTENT_CHUNK_BYTES);

    if (e->value.len > 0) memcpy(bytes, e->value.at, e->value.len);
    (void)hmap_put(&s->chunks, hash64(e->field), bytes);
    return true;
}

/* Replaces the value of `e` by the string that its extent list stands for, if it has such a
 * list. */
static void expand_extents(struct sites *s, uint32_t entry, struct effect *e, struct buf *string)
{
    uint8_t field[EXTENT_FIELD_BYTES];
    struct lifetime_write ttl;

    if (e->kind != EFFECT_PUT || site_is_collection_effect(e) ||
        !write_find_lifetime(sites_effect_to_write(s, entry, e), &ttl) || !ttl.has_extents)
        return;
    string->len = 0;
    uint8_t *bytes = memset(buf_extend(string, extents_len(e->value)), 0, extents_len(e->value));
    for (uint32_t i = 0; i < extents_count(e->value); i++) {
        const struct extent x = extents_at(e->value, i);

        for (uint64_t at = x.from, n; at < x.to; at += n) {
            const uint32_t number = (uint32_t)(at / EXTENT_CHUNK_BYTES);
            const struct cell_name name = extent_chunk_name(field, x.id, number);
            const uint8_t *chunk = hmap_find(&s->chunks, hash64(name.field));

            n = min_u64(x.to - at, EXTENT_CHUNK_BYTES - at % EXTENT_CHUNK_BYTES);
            if (chunk != NULL) memcpy(bytes + at, chunk, n);
        }
    }
    e->value = buf_bytes(string);
}

static void record_effect(struct sites *s, uint32_t machine, uint32_t entry, const struct effect *e,
                          int64_t now_ms)
{
    static const enum oracle_change_kind kinds[] = {[EFFECT_PUT] = ORACLE_PUT,
                                                    [EFFECT_ADD] = ORACLE_ADD,
                                                    [EFFECT_DELETE] = ORACLE_REMOVE,
                                                    [EFFECT_EXPIRY] = ORACLE_SET_EXPIRY};
    const struct oracle_write *w = oracle_get_entry(s->oracle, entry);
    const uint32_t key = sites_find_or_add_key(s, e->key);
    struct oracle_vector seen = s->logs[machine].seen;
    struct oracle_item item;

    /* The change `e` also depends on the earlier changes in the same log entry, so add
     * that entry to the version vector. */
    seen.n[w->writer] = (uint16_t)w->first_seq;
    if (s->keys[key].has_merge_rule) {
        sites_record_merge_write(s, key, entry, &seen, e);
        return;
    }
    if (s->keys[key].is_collection) {
        sites_record_element_write(s, entry, e);
        return;
    }
    sites_log_effect(s, machine, e);
    (void)sites_expected_value(s, key, &seen, now_ms, &item, &s->expected);
    const struct cell_write *write = sites_effect_to_write(s, entry, e);
    const struct site_op *op = sites_is_rewrite(s, write, e)
                                   ? NULL
                                   : sites_match_effect_to_op(s, machine, entry, e,
                                                              buf_bytes(&s->expected));
    uint8_t *value = mem_alloc(&s->world->mem, e->value.len + 1);
    if (e->value.len > 0) memcpy(value, e->value.at, e->value.len);
    const bool has_context = op != NULL && op->has_context && !s->is_lww;
    const struct oracle_change change = {
        .kind = kinds[e->kind],
        .key = key,
        .value = {value, e->value.len},
        .amount = e->delta,
        .expires_at_ms = e->expires_at_ms,
        .context = has_context ? op->context : NULL,
        .n_context = has_context ? op->n_context : 0,
        .write = write,
    };
    if (!oracle_record_change(s->oracle, &change, now_ms))
        sites_fail_effect(s, machine, e, "which sets a TTL on a key that does not exist (Y3)");
    if (e->kind == EFFECT_ADD &&
        !EXEMPT(merges_below_level_4, s->world->plan->initial_level != 0) &&
        oracle_has_dropped_live_row(s->oracle, s->stable_max_ms))
        sites_fail_effect(s, machine, e, "which drops a row that may be extended (Y13)");
}

/* Returns whether the log entry is a cleanup that the replica started by itself. Such an
 * entry only removes or restores collection elements, such as expired ones, that no
 * client command named. */
static bool is_sweep_entry(struct cursor in)
{
    struct effect e;

    while (effect_decode(&in, &e) == EFFECT_OK)
        if (e.field.len == 0 || (e.meta.at[0] & (SITE_META_ONLY_SEEN | SITE_META_EXPIRY)) == 0)
            return false;
    return true;
}

/* Records a new write in the reference model, when the write first appears in the log of
 * the replica that accepted it from a client. Returns the write's entry number in the
 * model. */
static uint32_t record_new_entry(struct sites *s, uint32_t machine, const struct decoded_entry *c,
                                 int64_t now_ms)
{
    const struct site_log *log = &s->logs[machine];
    const uint32_t last = c->first_seq + c->n_changes - 1;
    const struct oracle_write write = {c->writer, c->first_seq, last, c->time_us, &log->seen};
    struct cursor in = c->effects;
    struct effect e;

    if (c->time_us <= log->time_us)
        world_fail(s->world,
                   "s%" PRIu32 " stamped a write with %" PRId64 " us, after seeing a write "
                   "stamped %" PRId64 " us (Y6)",
                   machine + 1, c->time_us, log->time_us);
    const uint32_t entry = oracle_record_entry(s->oracle, &write);
    s->entries = array_insert_gap(&s->world->mem, s->entries, &s->n_entries, &s->entries_cap, entry,
                                  sizeof *s->entries);
    s->entries[entry] = (struct site_entry){
        .hash = c->hash, .machine = machine, .index = log->n + 1};
    for (uint32_t n = c->first_seq; n <= last; n++) {
        const uintptr_t old = (uintptr_t)hmap_find(&s->entry_by_dot, dot_key(c->writer, n));
        if (old != 0 && s->is_memory_durability)
            world_fail(s->world,
                       "s%" PRIu32 " reuses the dot of a lost write, which a session may know (Y7)",
                       machine + 1);
        if (old != 0) s->entries[old - 1].dot_reused_by = entry;
    }
    (void)hmap_put(&s->entry_by_dot, dot_key(c->writer, c->first_seq),
                   (void *)(uintptr_t)(entry + 1));
    (void)hmap_put(&s->entry_by_dot, dot_key(c->writer, last), (void *)(uintptr_t)(entry + 1));
    const bool sweeps = is_sweep_entry(in);
    struct buf string = buf_new(&s->world->mem);
    while (effect_decode(&in, &e) == EFFECT_OK) {
        if ((e.flags & EFFECT_SYSTEM) != 0) continue;
        check_feature_level(s, machine, entry, &e);
        if (sweeps) sites_check_sweep(s, machine, entry, &e);
        if (record_chunk(s, &e)) continue;
        expand_extents(s, entry, &e, &string);
        record_effect(s, machine, entry, &e, now_ms);
    }
    buf_free(&string);
    return entry;
}

/* Checks causal order (rule Y1 in sites.h): the machine's replica must already have
 * received every write that this entry depends on. */
static void check_causal_order(struct sites *s, uint32_t machine, uint32_t entry)
{
    const struct site_log *log = &s->logs[machine];
    const struct oracle_write *w = oracle_get_entry(s->oracle, entry);

    if (log->seen.n[w->writer] + 1U != w->first_seq)
        world_fail(s->world,
                   "s%" PRIu32 " accepted write %" PRIu32 " of %" PRIx64
                   " directly after write %" PRIu16 " (Y1)",
                   machine + 1, w->first_seq, oracle_writer_id(s->oracle, w->writer),
                   log->seen.n[w->writer]);
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (w->dependencies->n[i] > log->seen.n[i])
            world_fail(s->world,
                       "s%" PRIu32 " accepted write %" PRIu32 " of %" PRIx64
                       " before its dependency, "
                       "write %" PRIu16 " of %" PRIx64 " (Y1)",
                       machine + 1, w->first_seq, oracle_writer_id(s->oracle, w->writer),
                       w->dependencies->n[i], oracle_writer_id(s->oracle, i));
}

/* Checks a write that the machine's replica has received against the replica's causally
 * stable point (rule Y9 in sites.h). That point is a time and a log position, and the
 * replica assumes that no write concurrent with the log up to there can still arrive. The
 * write must not be older than that point, and the replica that created the write must
 * have seen every write up to that point. The second condition is waived if the creating
 * replica has ever lost log entries, because that replica continues under a new writer
 * id. */
static void check_not_before_stable_point(struct sites *s, uint32_t machine, uint32_t entry)
{
    const struct site_log *log = &s->logs[machine];
    const struct oracle_write *w = oracle_get_entry(s->oracle, entry);
    const uint32_t from = s->entries[entry].machine;

    if (from == machine) return;
    if (w->time_us / 1000 >= log->stable.time_ms &&
        (EXEMPT(writer_lost_entries, s->logs[from].has_lost_entries) ||
         oracle_vector_covers(w->dependencies, &log->stable_vector)))
        return;
    world_fail(s->world,
               "s%" PRIu32 " accepted write %" PRIu32 " of %" PRIx64 ", stamped %" PRId64
               " ms, after "
               "declaring %" PRId64 " ms causally stable (Y9)",
               machine + 1, w->first_seq, oracle_writer_id(s->oracle, w->writer), w->time_us / 1000,
               log->stable.time_ms);
}

static void append_to_site_log(struct sites *s, struct site_log *log, uint32_t entry_or_0)
{
    log->entries = array_insert_gap(&s->world->mem, log->entries, &log->n, &log->cap, log->n,
                                    sizeof *log->entries);
    log->entries[log->n - 1] = entry_or_0;
    if (entry_or_0 == 0) return;
    const struct oracle_write *w = oracle_get_entry(s->oracle, entry_or_0 - 1);
    if (w->last_seq > log->seen.n[w->writer]) log->seen.n[w->writer] = (uint16_t)w->last_seq;
    if (w->time_us > log->time_us) log->time_us = w->time_us;
}

static void record_touched_keys(struct sites *s, uint32_t machine, uint32_t entry,
                                struct cursor effects)
{
    struct effect e;

    while (effect_decode(&effects, &e) == EFFECT_OK) {
        if ((e.flags & EFFECT_SYSTEM) != 0) continue;
        if (s->n_touched_keys < TOUCHED_MAX)
            s->touched_keys[s->n_touched_keys++] = sites_find_or_add_key(s, e.key);
        s->has_overruled_removal = s->has_overruled_removal ||
                                   sites_is_removal_overruled(s, machine, entry, &e);
    }
}

static void check_and_append_entry(struct sites *s, uint32_t machine, const struct raft_entry *e,
                                   int64_t now_ms)
{
    const struct server *server = s->world->machines[machine].process->server;
    struct site_log *log = &s->logs[machine];
    struct decoded_entry c;

    if (!decode_replicated_entry(s, e, &c)) {
        append_to_site_log(s, log, 0);
        return;
    }
    const uintptr_t known = (uintptr_t)hmap_find(&s->entry_by_dot, dot_key(c.writer, c.first_seq));
    uint32_t entry = (uint32_t)known - 1;
    const bool same = known != 0 && s->entries[entry].hash == c.hash;
    const uint64_t id = oracle_writer_id(s->oracle, c.writer);
    if (!same && known != 0 && !oracle_is_lost(s->oracle, entry))
        world_fail(s->world,
                   "s%" PRIu32 " has write %" PRIu32 " of %" PRIx64
                   ", but a different write has the "
                   "same dot (Y2)",
                   machine + 1, c.first_seq, id);
    if (!same && id >> 32 != server_get_id(server).v)
        world_fail(s->world,
                   "s%" PRIu32 " has write %" PRIu32 " of %" PRIx64
                   ", which that writer does not have (Y2)",
                   machine + 1, c.first_seq, id);
    if (!same) entry = record_new_entry(s, machine, &c, now_ms);
    const struct site_entry *recorded = &s->entries[entry];
    if (recorded->machine != machine && recorded->index > s->logs[recorded->machine].durable_index)
        world_fail(s->world,
                   "s%" PRIu32 " has write %" PRIu32 " of %" PRIx64 ", which is not yet on that "
                   "writer's disk (Y2)",
                   machine + 1, c.first_seq, id);
    oracle_set_lost(s->oracle, entry, false);
    check_causal_order(s, machine, entry);
    check_not_before_stable_point(s, machine, entry);
    append_to_site_log(s, log, entry + 1);
    record_touched_keys(s, machine, entry, c.effects);
}

/* ---- restarts and lost writes ---- */

static bool other_site_has_entry(const struct sites *s, uint32_t machine, uint32_t entry)
{
    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        if (i != machine && oracle_has_seen(s->oracle, &s->logs[i].seen, entry)) return true;
    return false;
}

/* Returns whether the machine's replica has left the shard or is leaving. A drain waits only for
 * the writes that such a replica had when the drain began. */
static bool is_site_leaving(const struct sites *s, uint32_t machine)
{
    const struct meta *meta = reshard_newest_meta(s->world);
    const struct meta_shard *record = meta != NULL ? meta_shard(meta, s->group) : NULL;

    return record != NULL && !meta_shard_has_member(record, s->logs[machine].server);
}

static bool staying_site_has_entry(const struct sites *s, uint32_t machine, uint32_t entry)
{
    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        if (i != machine && oracle_has_seen(s->oracle, &s->logs[i].seen, entry) &&
            !is_site_leaving(s, i))
            return true;
    return false;
}

/* Truncates the checker's record of the machine's log to `new_len` entries. Marks each removed
 * entry as lost, unless another replica has the entry. `is_loss_allowed` means that a fault such as
 * a lost disk explains the loss, even of acknowledged writes. */
static void truncate_site_log(struct sites *s, uint32_t machine, uint32_t new_len,
                              bool is_loss_allowed)
{
    struct site_log *log = &s->logs[machine];
    const uint32_t n = log->n;

    log->has_lost_entries = log->has_lost_entries || n > new_len;
    log->n = 0;
    log->time_us = 0;
    log->seen = log->seen_at_transfer;
    for (uint32_t i = 0; i < new_len; i++)
        append_to_site_log(s, log, log->entries[i]);
    for (uint32_t i = new_len; i < n; i++) {
        const uint32_t entry = log->entries[i] - 1;
        if (log->entries[i] == 0) continue;
        if (is_loss_allowed && !staying_site_has_entry(s, machine, entry))
            s->entries[entry].is_loss_allowed = true;
        if (!other_site_has_entry(s, machine, entry)) oracle_set_lost(s->oracle, entry, true);
    }
}

void sites_on_server_removal(struct world *w, uint32_t machine)
{
    if (w->sites != NULL) w->sites->logs[machine].is_being_removed = true;
}

void sites_detect_replica_removal(struct world *w, uint32_t machine)
{
    if (w->sites == NULL || sites_find_replica(w, machine) != NULL) return;
    struct site_log *log = &w->sites->logs[machine];

    if (log->process_id == w->machines[machine].process->id)
        log->seen_at_transfer = (struct oracle_vector){{0}};
}

void sites_on_process_start(struct world *w, uint32_t machine)
{
    if (w->sites == NULL || !w->machines[machine].is_disk_corrupt) return;
    struct site_log *log = &w->sites->logs[machine];

    sites_inspect_wal(w->sites, machine);
    /* The start syncs every entry that it finds, also after a gap in the log. */
    if (log->n > log->durable_index) log->durable_index = log->n;
}

void sites_on_disk_restored(struct world *w, uint32_t machine)
{
    if (w->sites == NULL) return;
    w->sites->logs[machine].seen_at_transfer = (struct oracle_vector){{0}};
    w->sites->logs[machine].was_disk_restored = true;
}

void sites_on_disk_wiped(struct world *w, uint32_t machine)
{
    if (w->sites == NULL) return;
    w->sites->logs[machine].seen_at_transfer = (struct oracle_vector){{0}};
    truncate_site_log(w->sites, machine, 0, true);
}

/* After a server restart, compares the checker's record of the log with the server's real
 * log, and truncates the record where the two differ. A power cut may have removed the
 * last entries, and new entries may have taken their indexes. */
static void reconcile_log_after_restart(struct sites *s, uint32_t machine, const struct raft *raft,
                                        const struct raft_info *info)
{
    struct site_log *log = &s->logs[machine];
    uint32_t n = log->n < info->last.v ? log->n : (uint32_t)info->last.v;
    struct raft_entry e;
    struct decoded_entry c;

    for (; n > info->base.v; n--) {
        const struct log_index at = {n};
        /* An entry of the current term was written after the restart, and so cannot match
         * an entry that the checker recorded before the restart. */
        if (raft_term_at(raft, at).v == info->term.v) continue;
        if (!raft_entry_at(raft, at, &e)) break;
        const bool is_replicated = decode_replicated_entry(s, &e, &c);
        if (is_replicated
                ? log->entries[n - 1] != 0 && s->entries[log->entries[n - 1] - 1].hash == c.hash
                : log->entries[n - 1] == 0)
            break;
    }
    const bool is_corrupt = s->world->machines[machine].is_disk_corrupt;
    if (n < log->n || log->was_disk_restored)
        truncate_site_log(s, machine, n,
                          s->is_memory_durability || log->was_disk_restored || is_corrupt);
    log->was_disk_restored = false;
}

static bool is_causally_closed(const struct sites *s, const struct oracle_vector *seen)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++) {
        if (seen->n[i] == 0) continue;
        const uintptr_t last = (uintptr_t)hmap_find(&s->entry_by_dot, dot_key(i, seen->n[i]));
        if (last == 0) return false;
        if (!oracle_vector_covers(seen,
                                  oracle_get_entry(s->oracle, (uint32_t)last - 1)->dependencies))
            return false;
    }
    return true;
}

/* Marks entries in the reference model as no longer lost, if a replica has just received
 * them in a full copy of another replica's data (state transfer). `seen` is the version
 * vector of that copy. The copy may have been in transit when the only replica with those
 * entries lost them. */
static void unmark_transferred_entries(struct sites *s, const struct oracle_vector *seen)
{
    for (uint32_t entry = 0; entry < s->n_entries; entry++) {
        const struct oracle_write *w = oracle_get_entry(s->oracle, entry);
        const uintptr_t entry_plus_1 = (uintptr_t)hmap_find(&s->entry_by_dot,
                                                            dot_key(w->writer, w->first_seq));

        if (s->entries[entry].is_loss_allowed && entry_plus_1 == entry + 1 &&
            w->last_seq <= seen->n[w->writer] &&
            s->logs[s->entries[entry].machine].seen.n[w->writer] < w->first_seq)
            oracle_set_lost(s->oracle, entry, false);
    }
}

/* Returns the replica's version vector without the entries that the checker has yet to record. */
static struct oracle_vector reported_vector(struct sites *s, const struct site_log *log,
                                            const struct shard *shard)
{
    const struct version_vector *v = causal_logged_vector(shard->site->causal);
    struct oracle_vector reported = {{0}};
    struct decoded_entry c;
    struct raft_entry e;

    for (uint32_t i = 0; i < v->n; i++)
        reported.n[oracle_writer_index(s->oracle, v->at[i].writer)] = (uint16_t)v->at[i].n;
    for (struct log_index at = raft_last_index(shard_raft(shard)); at.v > log->n; at.v--)
        if (raft_entry_at(shard_raft(shard), at, &e) && decode_replicated_entry(s, &e, &c))
            reported.n[c.writer] = (uint16_t)(c.first_seq - 1);
    return reported;
}

/* Checks that the version vector that the replica reports matches the writes in the
 * replica's log (rule Y1 in sites.h). The vector may include more writes only directly
 * after a full state transfer from another replica. */
static void check_version_vector(struct sites *s, uint32_t machine, const struct shard *shard)
{
    struct site_log *log = &s->logs[machine];
    const struct oracle_vector reported = reported_vector(s, log, shard);
    const bool same = memcmp(&reported, &log->seen, sizeof reported) == 0;
    const bool had_transfer = log->causal != shard->site->causal;
    log->causal = shard->site->causal;
    if (same) return;
    if (!had_transfer || !oracle_vector_covers(&reported, &log->seen) ||
        !is_causally_closed(s, &reported)) {
        struct buf text = buf_new(&s->world->mem);
        sites_format_vector(s, &reported, &text);
        buf_putf(&text, "\n");
        sites_describe(s->world, &text);
        world_fail(s->world, "the version vector of s%" PRIu32 " does not match its log:%.*s (Y1)",
                   machine + 1, (int)text.len, (const char *)text.at);
    }
    s->world->report.marks[MARK_state_transfers]++;
    world_log(s->world, "     s%" PRIu32 " received a state transfer; its log ends at %" PRIu32,
              machine + 1, log->n);
    log->seen_at_transfer = log->seen = reported;
    unmark_transferred_entries(s, &reported);
}

/* ---- checks after an event loop iteration ---- */

/* Returns the version vector of the writes that all replicas except machine `except` had
 * seen one to two seconds ago. A joining replica must have these writes before serving
 * requests. Newer writes are excluded, because the joining replica requests its state
 * transfer before this checker notices the replica. */
static struct oracle_vector seen_by_all_others(const struct sites *s, uint32_t except)
{
    struct oracle_vector all = {{0}};
    bool any = false;

    for (uint32_t i = 0; i < s->world->plan->machines; i++) {
        const struct oracle_vector *seen = &s->logs[i].seen_samples[1];
        if (i == except || sites_find_replica(s->world, i) == NULL) continue;
        for (uint32_t k = 0; k < ORACLE_WRITERS_MAX; k++)
            if (!any || seen->n[k] < all.n[k]) all.n[k] = seen->n[k];
        any = true;
    }
    return all;
}

/* Returns the writes that a new replica must get. It may catch up with a replica that is down
 * now. */
static struct oracle_vector writes_required_at_join(const struct sites *s, uint32_t machine)
{
    struct oracle_vector all = seen_by_all_others(s, machine);

    for (uint32_t i = 0; i < s->world->plan->machines; i++) {
        const struct machine *m = &s->world->machines[i];
        if (m->process != NULL || m->is_removed || s->logs[i].serving_since_ns == 0) continue;
        for (uint32_t k = 0; k < ORACLE_WRITERS_MAX; k++)
            if (s->logs[i].seen.n[k] < all.n[k]) all.n[k] = s->logs[i].seen.n[k];
    }
    return all;
}

static void sample_seen_vector(struct sites *s, struct site_log *log)
{
    const uint64_t now_ns = s->world->time.now_ns;

    if (now_ns < log->sampled_at_ns + NS_PER_SEC) return;
    log->sampled_at_ns = now_ns;
    log->seen_samples[1] = log->seen_samples[0];
    log->seen_samples[0] = log->seen;
}

static void handle_new_incarnation(struct sites *s, uint32_t machine, const struct shard *shard,
                                   const struct raft_info *info)
{
    struct site_log *log = &s->logs[machine];
    const uint64_t process = s->world->machines[machine].process->id;

    /* A new replica may have the memory address of the old one, but has a shorter log. */
    if (log->process_id == process && log->shard == shard && info->last.v >= log->n) return;
    /* The process is the same but the shard object is new, so the replica was removed
     * from this server and created again. Discard the record of the old replica's log. A
     * restarted server may also have replaced its replica before the first inspection. */
    if (log->process_id == process ||
        (s->world->machines[machine].process->server->controller->n_retired > 0 &&
         causal_logged_vector(shard->site->causal)->n == 0)) {
        log->seen_at_transfer = (struct oracle_vector){{0}};
        truncate_site_log(s, machine, 0, false);
    }
    /* A replica that halted during the start has been replaced, and its data is deleted. */
    if (log->halted_process_id == process) log->seen_at_transfer = (struct oracle_vector){{0}};
    if (log->n == 0) log->required_at_join = writes_required_at_join(s, machine);
    log->required_after_corruption = (struct oracle_vector){{0}};
    if (shard_is_recovering(shard)) log->required_after_corruption = seen_by_all_others(s, machine);
    log->shard = shard;
    log->server = shard->config.self;
    reconcile_log_after_restart(s, machine, shard_raft(shard), info);
    log->process_id = process;
    /* Record that the restarted replica does not serve requests yet. Until the replica
     * does, sites_check_session() skips replies from this machine, because a reply from
     * before the restart may still be in transit. */
    log->serving_since_ns = 0;
    log->n_conflicts = 0;
    log->causal = NULL;
}

/* Returns whether the log entry at index `at` is the first entry of a term. The checker
 * must be able to read every other new entry. The server may already have evicted a
 * term's first entry from memory, if a large entry arrived in the same event loop
 * iteration. */
static bool is_first_entry_of_term(const struct raft *raft, struct log_index at)
{
    return raft_term_at(raft, at).v != raft_term_at(raft, (struct log_index){at.v - 1}).v;
}

static void check_new_log_entries(struct sites *s, uint32_t machine, const struct shard *shard,
                                  const struct raft_info *info)
{
    struct site_log *log = &s->logs[machine];
    const struct wall_time request_time = shard->site->now, tick_time = shard->wall;
    struct raft_entry e;

    s->n_touched_keys = 0;
    s->has_overruled_removal = false;
    while (log->n < info->last.v) {
        const struct log_index next = {log->n + 1};
        /* A state transfer has ended in this iteration. The entries after the new store's
         * checkpoint have seen the transferred writes. */
        if (log->causal != NULL && log->causal != shard->site->causal &&
            log->n == store_checkpoint_base(shard->store).index.v && !site_has_partial_entry(shard))
            check_version_vector(s, machine, shard);
        if (!raft_entry_at(shard_raft(shard), next, &e)) {
            check(next.v <= info->base.v || is_first_entry_of_term(shard_raft(shard), next));
            append_to_site_log(s, log, 0);
            continue;
        }
        /* The shard keeps the wall clock times of its last client request and of its last periodic
         * step. Either may have run last, so the later time is the shard's current time. */
        check_and_append_entry(s, machine, &e,
                               request_time.ms > tick_time.ms ? request_time.ms : tick_time.ms);
    }
}

static void record_stable_point(struct sites *s, struct site_log *log, const struct shard *shard)
{
    const struct stable_point now = causal_stable_point(shard->site->causal);

    if (now.index.v < log->stable.index.v) {
        log->stable = (struct stable_point){0};
        log->stable_vector = (struct oracle_vector){{0}};
    }
    for (uint64_t i = log->stable.index.v; i < now.index.v && i < log->n; i++) {
        if (log->entries[i] == 0) continue;
        const struct oracle_write *w = oracle_get_entry(s->oracle, log->entries[i] - 1);
        if (w->last_seq > log->stable_vector.n[w->writer])
            log->stable_vector.n[w->writer] = (uint16_t)w->last_seq;
    }
    log->stable = now;
    if (now.time_ms > s->stable_max_ms) s->stable_max_ms = now.time_ms;
}

static void trigger_checkpoint_faults(struct sites *s, uint32_t machine, struct shard *shard)
{
    struct site_log *log = &s->logs[machine];
    struct term term;
    const struct log_index at = store_partial_checkpoint_index(shard_store(shard), &term);

    if (at.v != 0 && log->causal == NULL) s->world->report.marks[MARK_partial_checkpoints]++;
    if (at.v != 0 && at.v != log->partial_checkpoint.v)
        faults_fire_trigger(s->world, TRIGGER_PARTIAL_CHECKPOINT, machine);
    log->partial_checkpoint = at;
}

/* Records when the server starts to serve requests from its own replica. Until then, the
 * server forwards requests although it has a replica. At that time the replica must have
 * every write that all other replicas had when it joined (rule Y11 in sites.h). */
static void check_start_of_service(struct sites *s, uint32_t machine)
{
    const struct server *server = s->world->machines[machine].process->server;
    struct site_log *log = &s->logs[machine];

    if (group_state_replica(server_group_state_find(server, s->group)) == NULL) {
        log->serving_since_ns = 0;
        return;
    }
    if (log->serving_since_ns != 0) return;
    log->serving_since_ns = s->world->time.now_ns;
    if (!oracle_vector_covers(&log->seen, &log->required_at_join))
        world_fail(s->world,
                   "s%" PRIu32 " serves requests, but lacks writes that all other replicas "
                   "had when it joined (Y11)",
                   machine + 1);
    if (!EXEMPT(corrupt_log_last_resort, shard_service(log->shard) == SERVICE_LAST_RESORT) &&
        !oracle_vector_covers(&log->seen, &log->required_after_corruption))
        world_fail(s->world,
                   "s%" PRIu32
                   " serves requests, but lacks writes that its corrupt log has lost (Y18)",
                   machine + 1);
}

void sites_after_job(struct world *w, uint32_t machine)
{
    const struct shard *shard = w->sites != NULL ? sites_find_replica(w, machine) : NULL;

    if (shard == NULL || !shard_is_leaderless(shard) || !shard_is_ready_leader(shard)) return;
    if (w->sites->logs[machine].causal != shard->site->causal)
        check_version_vector(w->sites, machine, shard);
}

/* Records that a replica has halted while it started. The replica may be drained, so that no later
 * log on this machine shows which entries a corrupt disk has lost. */
static void record_halted_start(struct sites *s, uint32_t machine, const struct shard *shard)
{
    const struct machine *m = &s->world->machines[machine];
    struct site_log *log = &s->logs[machine];

    if (log->halted_process_id == m->process->id) return;
    log->halted_process_id = m->process->id;
    if (log->n > log->durable_index) log->durable_index = log->n;
    for (uint64_t i = shard->applied.v; m->is_disk_corrupt && i < log->n; i++)
        if (log->entries[i] != 0 && !staying_site_has_entry(s, machine, log->entries[i] - 1))
            s->entries[log->entries[i] - 1].is_loss_allowed = true;
}

bool sites_after_iteration(struct world *w, uint32_t machine, struct shard *shard)
{
    struct sites *s = w->sites;
    struct raft_info info;

    /* MODE paxos needs no check here. That mode is checked only through the replies that
     * clients record. */
    if (shard_has_capability(shard, CAPABILITY_QUORUM_WRITES)) return true;
    /* The shard is not an active MODE multi replica, so normally return false to make the
     * caller check the Raft invariants. The exception is a shard with the group id of the
     * MODE multi shard. That shard is left over from a removed replica, and the Raft
     * invariants do not apply. */
    if (!shard_is_leaderless(shard))
        return s != NULL && s->group.v != 0 && s->group.v == shard_group(shard).v;
    /* The test plan has a MODE multi shard but not PLAN_MULTI. In such a plan the
     * workload checks the replies itself, and this checker is not used. */
    if (s == NULL) return true;
    /* The model follows "own", which is created before the keyspaces of the workloads. */
    if (s->group.v != 0 && s->group.v != shard_group(shard).v) return true;
    raft_info(shard_raft(shard), &info);
    struct site_log *log = &s->logs[machine];
    /* A replica is not ready while the server reads its log after a restart. */
    if (!info.ready && shard_is_halted(shard)) record_halted_start(s, machine, shard);
    if (!info.ready) return true;
    s->group = shard_group(shard);
    sites_detect_unreachable_removals(s, machine);
    /* After a restart, compare the replica's log with the checker's record immediately. A
     * later checkpoint would compact the log, and the checker could then no longer find
     * which entries the restart lost. */
    handle_new_incarnation(s, machine, shard, &info);
    if (info.commit.v > log->durable_index) log->durable_index = info.commit.v;
    /* The server of a replica that has halted, or waits for the cluster time, forwards all
     * requests. The replica still sends its log. */
    if (shard_is_halted(shard) || shard->wall.ms == 0) log->serving_since_ns = 0;
    if (!shard_is_ready_leader(shard)) {
        if (shard_is_halted(shard) || shard->site->has_started)
            check_new_log_entries(s, machine, shard, &info);
        return true;
    }
    trigger_checkpoint_faults(s, machine, shard);
    const uint64_t n_conflicts = shard->config.counts->conflicts[shard->site->conflict_policy];
    check_new_log_entries(s, machine, shard, &info);
    /* A replica must count a conflict if an element survives a received delete. A corrupt replica
     * is exempt, because it cannot detect conflicts on a key whose record is corrupt. */
    if (s->has_overruled_removal && n_conflicts == log->n_conflicts &&
        log->causal == shard->site->causal &&
        !EXEMPT(corrupt_site_misses_conflict, shard_is_corrupt(shard)))
        world_fail(w, "s%" PRIu32 " has not recorded an overruled delete (Y14)", machine + 1);
    /* A partly applied entry is in the version vector and has recorded some conflicts,
     * but is not in the log yet. Clients cannot see the replica meanwhile. */
    const bool is_applying = site_has_partial_entry(shard);
    w->report.marks[MARK_multi_step_applies] += site_is_applying_entry(shard);
    w->report.marks[MARK_multi_step_requests] += shard->steps.is_suspended;
    if (!is_applying) {
        w->report.marks[MARK_write_conflicts] += n_conflicts - log->n_conflicts;
        log->n_conflicts = n_conflicts;
        check_version_vector(s, machine, shard);
    }
    check_start_of_service(s, machine);
    oracle_vector_merge(&log->ever_seen, &log->seen);
    sample_seen_vector(s, log);
    record_stable_point(s, log, shard);
    /* Do not read keys while a log entry is still being built, because reads would show
     * writes that are not in the log yet. */
    if (shard->next_entry.is_open || is_applying ||
        EXEMPT(unreadable_store, w->machines[machine].has_flipped_byte))
        return true;
    for (uint32_t i = 0; i < s->n_touched_keys; i++)
        sites_check_key(s, machine, shard, s->touched_keys[i]);
    if (s->n_keys > 0)
        sites_check_key(s, machine, shard, (uint32_t)(log->n_iterations++ % s->n_keys));
    return true;
}

/* Returns whether a member other than `machine` has the write `c`. */
static bool other_member_has_write(const struct sites *s, uint32_t machine,
                                   const struct decoded_entry *c)
{
    for (uint32_t i = 0; i < s->world->plan->machines; i++) {
        const struct machine *m = &s->world->machines[i];
        if (i != machine && sites_find_replica(s->world, i) != NULL && !m->is_removal_requested &&
            c->first_seq <= s->logs[i].seen.n[c->writer])
            return true;
    }
    return false;
}

/* Returns whether the server has been unreachable during its whole removal. Such a removal loses the
 * writes that only this server has. */
static bool was_removed_while_unreachable(const struct server *server)
{
    const struct meta_server *self = meta_server(&server->meta, server->identity.server);

    return server->removed && self != NULL && self->state == SERVER_ACTIVE;
}

void sites_check_rollback(struct world *w, uint32_t machine, struct group_id group,
                          struct cursor entries)
{
    struct sites *s = w->sites;
    const struct server *server = w->machines[machine].process->server;
    struct rollback_entry saved;
    struct decoded_entry c;
    uint32_t entry;

    if (s == NULL || group.v != s->group.v) return;
    if (was_removed_while_unreachable(server)) sites_on_server_removal(w, machine);
    if (EXEMPT(rollback_before_upgrade,
               server->meta.cluster.feature_level < META_FEATURE_REPLICATED))
        return;
    const struct oracle_vector all = seen_by_all_others(s, machine);
    while (rollback_decode_entry(&entries, &saved) && saved.term.v != 0) {
        const struct raft_entry e = {.kind = RAFT_COMMAND, .payload = saved.payload};
        const bool is_write = decode_replicated_entry(s, &e, &c);
        if (!EXEMPT(removed_server_saves_more, server->removed) &&
            (!is_write || c.first_seq <= all.n[c.writer]))
            world_fail(w,
                       "s%" PRIu32 " saves entry %" PRIu64
                       " in rollback/, although no replica lacks it (Y19)",
                       machine + 1, saved.index.v);
        if (is_write && saved.is_lost && other_member_has_write(s, machine, &c))
            world_fail(w,
                       "s%" PRIu32 " lists entry %" PRIu64
                       " as discarded in rollback/, but a member has it (Y20)",
                       machine + 1, saved.index.v);
        if (sites_find_entry(s, &e, &entry)) s->entries[entry].is_in_rollback = true;
    }
}

/* ---- describing the replicas ---- */

/* Appends to `out` the name of the key whose TTL or tombstone expires first, and that
 * expiry time. */
static void describe_next_expiry(struct shard *shard, struct buf *out)
{
    uint32_t steps = 100;
    struct bytes key;
    struct wall_time expiry;

    if (!store_next_expiry_time(shard_store(shard), &expiry)) return;
    if (!store_next_expired_key(shard_store(shard), expiry, &steps, &key)) return;
    buf_putf(out, "; %.*s was due at %" PRId64, (int)key.len, (const char *)key.at, expiry.ms);
}

void sites_describe(struct world *w, struct buf *out)
{
    const struct sites *s = w->sites;

    for (uint32_t i = 0; s != NULL && i < w->plan->machines; i++) {
        struct shard *shard = sites_find_replica(w, i);
        if (shard == NULL) continue;
        const struct stable_point stable = causal_stable_point(shard->site->causal);
        buf_putf(out,
                 "  s%" PRIu32 " is at %" PRId64 " ms, causally stable at %" PRId64 ", waits for "
                 "server %" PRIu32 ", and has seen",
                 i + 1, shard->wall.ms, stable.time_ms,
                 causal_stability_blocker(shard->site->causal).v);
        sites_format_vector(s, &s->logs[i].seen, out);
        describe_next_expiry(shard, out);
        buf_putf(out, "\n");
    }
}
