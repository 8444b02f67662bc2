/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the effects of a logical batch in the destination's mode, with the code that applies
 * another cluster's effects to a mirror. See destination.h. */
#include "base/hash.h"
#include "base/mutation.h"
#include "data/mirror_effects.h"
#include "meta/reshard.h"
#include "shard/multi/site.h"
#include "shard/paxos/acceptor.h"
#include "shard/reshard/logical/destination.h"
#include "shard/txn/record_codec.h"
#include "store/corruption.h"

enum {
    RUN_BYTES = 8 << 10,    /* At most this many bytes of one key's effects are written at once. */
    ENTRY_WORK_BYTES = 128, /* The work for a log entry, besides its effects. */
    RANGE_ELEMENTS = 128,   /* MODE multi removes a range in steps of this many elements. */
};

/* The state of writing one log entry. */
struct entry_writer {
    struct shard *shard;
    struct logical_write *write;
    const struct command_call *call;
    enum error_code error;
};

static struct effect next_effect(struct cursor *in)
{
    struct effect e;

    check(effect_decode(in, &e) == EFFECT_OK);
    return e;
}

static bool is_system(const struct effect *e)
{
    return (e->flags & EFFECT_SYSTEM) != 0;
}

/* Returns whether the effect stores a stream record or a term history. */
static bool is_about_source(const struct effect *e)
{
    return is_system(e) && reshard_is_inherited_item(e->key);
}

/* Returns the hash slot in which MODE paxos stores the effect. */
static uint32_t slot_of_effect(const struct shard *s, const struct effect *e)
{
    if (!is_system(e)) return key_slot(e->key);
    if (is_about_source(e)) return meta_shard(s->config.meta, s->config.group)->slot_first;
    return e->key.at[0] == SYSTEM_PAXOS_DEDUP
               ? acceptor_slot_of_system_key(e->key) % PAXOS_SLOTS
               : dedup_inherited_slot(s, (struct bytes){e->key.at + 1, e->key.len - 1});
}

void logical_acquire_slots(struct shard *s, struct cursor effects)
{
    struct paxos *core = s->acceptor->core;
    uint32_t last = PAXOS_SLOTS;

    for (uint32_t n = paxos_acquire_window(core); n > 0 && cursor_remaining(&effects) > 0;) {
        const struct effect e = next_effect(&effects);
        const uint32_t slot = slot_of_effect(s, &e);

        if (slot != last && !paxos_try_acquire(core, slot, s->now)) n--;
        last = slot;
    }
}

/* ---- system items ---- */

/* Stores a system item. A request id gets the form of key that the mode uses. */
static void write_system_item(struct shard *s, struct effect e)
{
    const bool has_slot = e.key.at[0] == SYSTEM_PAXOS_DEDUP, needs_slot = s->acceptor != NULL;
    struct buf key = buf_new(s->config.mem), value = buf_new(s->config.mem);
    struct dedup_value record;
    struct item old;

    if (has_slot != needs_slot && !is_about_source(&e)) {
        const size_t id_at = has_slot ? 3 : 1;

        buf_put_u8(&key, needs_slot ? SYSTEM_PAXOS_DEDUP : SYSTEM_DEDUP);
        if (needs_slot) buf_put_u8(&key, (uint8_t)(s->acceptor->slot >> 8));
        if (needs_slot) buf_put_u8(&key, (uint8_t)s->acceptor->slot);
        buf_put(&key, e.key.at + id_at, e.key.len - id_at);
        check(dedup_value_decode(e.value, &record));
        record.is_mirrored = true;
        dedup_value_encode(&value, &record);
        e.key = buf_bytes(&key);
        e.value = buf_bytes(&value);
    }
    e.flags = EFFECT_SYSTEM | (store_find_system_item(s->store, e.key, &old) ? 0 : EFFECT_CREATED);
    shard_emit_effect(s, &e);
    buf_free(&key);
    buf_free(&value);
}

/* ---- keys ---- */

static enum error_code allow_key(void *ctx, const struct effect *e)
{
    (void)ctx;
    (void)e;
    return ERROR_NONE;
}

static enum error_code write_key_effects(const struct entry_writer *x, struct bytes effects)
{
    struct shard *s = x->shard;
    struct mirror_effects m = {.call = x->call, .check_key = allow_key, .resolves_conflicts = true};

    if (!HAS_HOOK(s, write_mirrored)) return mirror_effects_emit(&m, effects);
    const enum error_code error = s->mode->hooks.write_mirrored(s, x->call, effects);
    return error == ERROR_NONE && s->acceptor != NULL && acceptor_exceeds_limits(s)
               ? ERROR_PAXOS_LARGE
               : error;
}

/* ---- MODE multi ---- */

static bool is_element_range(const struct shard *s, const struct effect *e)
{
    return s->site != NULL && e->kind == EFFECT_REMOVE_RANGE && e->field.at[0] <= PART_LIST;
}

/* Removes the first elements of a range. Returns whether the range is now empty. */
static bool remove_from_range(struct entry_writer *x, const struct effect *cut)
{
    struct shard *s = x->shard;
    struct buf field = buf_new(mem_temporary(s->config.mem)), removal = field;
    struct store_crdt_collection stored;
    struct item item;
    bool found = true;

    for (uint32_t n = 0; n < RANGE_ELEMENTS && x->error == ERROR_NONE; n++) {
        found = store_find(s->store, cut->key, &item) && site_visible_type(s, item) != ITEM_STRING;
        if (!found) break;
        store_crdt_collection_open_item(&stored, s->store, &item);
        found = crdt_collection_first_in_range(&stored.crdt, site_visible_type(s, item), cut->field,
                                               cut->value, &field);
        crdt_collection_close(&stored.crdt);
        if (!found) break;
        removal.len = 0;
        effect_encode(
            &removal,
            &(struct effect){.kind = EFFECT_REMOVE, .key = cut->key, .field = buf_bytes(&field)});
        x->error = write_key_effects(x, buf_bytes(&removal));
        x->write->budget_bytes -= (int64_t)removal.len;
    }
    buf_free(&field);
    buf_free(&removal);
    return !found;
}

/* An empty context keeps the key's earlier siblings. */
static void write_sibling(struct shard *s, struct effect e, struct sibling_origin origin)
{
    uint8_t rule[ORIGIN_RULE_BYTES];

    e.flags = 0;
    e.meta = (struct bytes){NULL, 0};
    e.has_context = !origin.is_first;
    s->site->intent.overwrites = true;
    if (!IS_MUTANT(s->config.mutant, reshard_omits_origins))
        s->site->intent.origin = origin_rule_encode(rule, origin.id);
    shard_emit_effect(s, &e);
    s->site->intent.origin.len = 0;
}

/* ---- one entry ---- */

/* Returns the end of the effects from `in` on that can be written together with `first`. */
static const uint8_t *find_run_end(const struct shard *s, const struct effect *first,
                                   struct cursor in)
{
    const uint8_t *const start = in.at, *end = in.at;

    while (cursor_remaining(&in) > 0 && end - start < RUN_BYTES) {
        const struct effect e = next_effect(&in);
        if (is_system(&e) || e.meta.len > 0 || is_element_range(s, &e) || e.value.len > RUN_BYTES ||
            !bytes_equal(e.key, first->key))
            break;
        end = in.at;
    }
    return end;
}

/* Writes the next effects of one key. Returns false if they need another log entry. */
static bool write_run(struct entry_writer *x, bool is_first)
{
    struct shard *s = x->shard;
    struct logical_write *w = x->write;
    struct cursor rest = w->effects;
    const struct effect e = next_effect(&rest);
    const struct meta_shard *owner = meta_reshard_key_destination(s->config.meta, e.key);
    struct sibling_origin origin = {.is_first = true};
    const bool has_origin = s->site != NULL && sibling_origin_decode(e.meta, &origin);

    /* All writes of an entry have the same dot, so a sibling would replace the previous one. */
    if (!is_first && (!origin.is_first || e.value.len > RUN_BYTES || is_about_source(&e) ||
                      (s->acceptor != NULL && slot_of_effect(s, &e) != s->acceptor->slot)))
        return false;
    w->key = e.key;
    if (is_system(&e)) {
        write_system_item(s, e);
    } else if (owner == NULL || owner->group.v != s->config.group.v) {
        x->error = ERROR_EFFECTS_FOREIGN;
    } else if (has_origin) {
        write_sibling(s, e, origin);
    } else if (is_element_range(s, &e)) {
        if (!remove_from_range(x, &e)) return false;
    } else {
        rest.at = find_run_end(s, &e, rest);
        x->error = write_key_effects(
            x, (struct bytes){w->effects.at, (size_t)(rest.at - w->effects.at)});
    }
    w->budget_bytes -= rest.at - w->effects.at;
    w->effects = rest;
    return x->error == ERROR_NONE && !is_about_source(&e);
}

static void write_runs(const void *arg)
{
    struct entry_writer *x = (struct entry_writer *)(uintptr_t)arg;
    const struct logical_write *w = x->write;

    for (bool is_first = true;
         write_run(x, is_first) && w->budget_bytes > 0 && cursor_remaining(&w->effects) > 0;)
        is_first = false;
}

/* The request is an import, so that nothing counts as expired. It publishes no keyspace events. */
static enum error_code run_as_import(struct shard *s, struct logical_write *w)
{
    static const struct shard_request import = {.is_import = true};
    const struct bytes args[] = {BYTES_OF("mirror"), BYTES_OF("write"), BYTES_OF(""), BYTES_OF("")};
    struct buf unused = buf_new(s->config.mem);
    const struct command_call call = {.command = command_by_id(COMMAND_MIRROR_WRITE),
                                      .args = args,
                                      .n_args = sizeof args / sizeof *args,
                                      .now = s->wall,
                                      .prng = &s->prng,
                                      .view = &s->view,
                                      .reply = &(struct reply){.out = &unused},
                                      .may_write = true,
                                      .is_import = true,
                                      .is_multi_master = s->site != NULL};
    struct entry_writer x = {.shard = s, .write = w, .call = &call};

    if (s->site != NULL) s->site->intent.rule = MERGE_NONE;
    s->notify.events = NULL;
    s->eval.request = &import;
    (void)store_try_read(s->store, write_runs, &x);
    s->eval.request = NULL;
    buf_free(&unused);
    return x.error;
}

enum logical_write_result logical_write_entry(struct shard *s, struct logical_write *w)
{
    if (s->acceptor != NULL) {
        struct cursor in = w->effects;
        const struct effect first = next_effect(&in);

        s->acceptor->slot = slot_of_effect(s, &first);
        if (!paxos_try_acquire(s->acceptor->core, s->acceptor->slot, s->now)) return LOGICAL_WAITS;
        acceptor_begin_proposal(s, s->wall, s->acceptor->slot);
    } else {
        evaluation_begin_entry(s, s->wall);
    }
    const enum error_code error = run_as_import(s, w);
    const bool is_corrupt = corruption_was_encountered(s);
    if (is_corrupt || error != ERROR_NONE) {
        evaluation_discard_entry(s, s->wall);
        if (is_corrupt) return LOGICAL_CORRUPT;
        return error == ERROR_WRITE_MEMORY ? LOGICAL_WAITS : LOGICAL_UNSUITABLE;
    }
    shard_end_entry(s);
    if (s->acceptor != NULL) w->ticket = s->acceptor->ticket;
    w->budget_bytes -= ENTRY_WORK_BYTES;
    return LOGICAL_WRITTEN;
}
