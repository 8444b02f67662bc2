/* SPDX-License-Identifier: Apache-2.0 */
/* Logs an orphan of a MODE multi replica again, like a write that another replica has sent.
 *
 * The orphan keeps its id, because later orphans refer to that id. The ids of a writer must be
 * consecutive, so entries without changes take the ids of the lost writes. */
#include "base/minmax.h"
#include "crdt/lifetime.h"
#include "shard/multi/site.h"
#include "shard/replica/corruption.h"

struct relog_call {
    struct shard *s;
    struct stamp stamp;
    struct cursor effects;
    struct buf *payload;
};

/* Sets `*out` to the stamp of an empty entry for the first lost writes on which `orphan` depends.
 * Returns false if the log has all those writes. */
static bool find_lost_writes(const struct version_vector *logged, const struct stamp *orphan,
                             struct stamp *out)
{
    for (uint32_t i = 0; i <= orphan->n_deps; i++) {
        const struct dot needed = i < orphan->n_deps
                                      ? orphan->deps[i]
                                      : (struct dot){orphan->dot.writer, orphan->dot.n - 1};
        const uint64_t n_logged = version_vector_get(logged, needed.writer);
        if (n_logged >= needed.n) continue;
        *out = (struct stamp){.dot = {needed.writer, n_logged + 1},
                              .n_changes = (uint16_t)min_u64(needed.n - n_logged, UINT16_MAX),
                              .time = orphan->time - 1};
        return true;
    }
    return false;
}

/* Returns whether the write `e` has replaced everything that its key or element had. */
static bool replaces_all_versions(const struct shard *s, const struct effect *e,
                                  const struct stamp *stamp)
{
    return (e->flags & EFFECT_SYSTEM) == 0 && !site_is_bulk_effect(e) &&
           stamp->dot.writer >> 32 == s->config.self.v &&
           (e->field.len > 0 || s->site->conflict_policy != CONFLICT_SIBLINGS);
}

/* Adds the versions that the write `e` must replace to `out`, which has e->meta. The write does not
 * list the versions that a lost write had replaced, so a deleted value would otherwise return. */
static void list_current_versions(struct shard *s, const struct effect *e,
                                  const struct stamp *stamp, struct buf *out)
{
    struct cell_write w = site_effect_to_write(e, stamp);
    const struct cell_name name = site_effect_cell_name(e, &w);
    struct cell *c = name.type == ITEM_STRING ? &s->site->cell : &s->site->element;
    struct encoded_cell bytes;
    struct lifetime_write ttl;

    s->site->has_found = false;
    c->reg.lww = cell_name_is_lww(name, s->site->is_lww);
    if ((w.kind != WRITE_PUT && w.kind != WRITE_REMOVE) || w.removes_only_seen ||
        !store_read_cell(s->store, e->key, name, &s->site->value_buf, &bytes))
        return;
    check(cell_decode(bytes.meta, bytes.value, causal_writers(s->site->causal), c));
    /* The TTL section stays at the end. */
    const size_t section_len = write_find_lifetime(&w, &ttl) ? ttl.section_len : 0;
    out->len -= section_len;
    cell_prepare_write(out, c, &w, (struct amount){0}, NULL, stamp->time / 1000);
    buf_put(out, e->meta.at + e->meta.len - section_len, section_len);
}

/* Removes each collection whose key the entry treats as a string, because a lost write has replaced
 * that collection. Unlike a delete, an eviction leaves no tombstone that could hide the orphans. */
static void remove_replaced_collections(const struct relog_call *call)
{
    struct shard *s = call->s;
    struct effect e;
    struct item item;

    for (struct cursor in = call->effects; effect_decode(&in, &e) == EFFECT_OK;) {
        if (site_is_collection_effect(&e)) return;
        if (!replaces_all_versions(s, &e, &call->stamp) || e.kind == EFFECT_EXPIRY) continue;
        evaluation_begin_entry(s, s->wall);
        if (site_find_key(s, e.key, &item) && !item_is_string(item.type))
            shard_emit_effect(
                s, &(struct effect){.kind = EFFECT_DELETE, .flags = EFFECT_EVICTED, .key = e.key});
        shard_end_entry(s);
    }
}

static void encode_entry(const void *arg)
{
    const struct relog_call *call = arg;
    struct shard *s = call->s;
    struct buf *meta = &s->site->seen;
    struct effect e;

    remove_replaced_collections(call);
    meta->len = 0;
    stamp_encode(meta, &call->stamp);
    entry_encode_meta(call->payload, buf_bytes(meta));
    for (struct cursor in = call->effects; effect_decode(&in, &e) == EFFECT_OK;) {
        buf_set(meta, e.meta);
        if (replaces_all_versions(s, &e, &call->stamp))
            list_current_versions(s, &e, &call->stamp, meta);
        if (meta->len <= ITEM_META_MAX) e.meta = buf_bytes(meta);
        e.flags &= (uint8_t)~EFFECT_META;
        effect_encode(call->payload, &e);
        store_release_records(s->store);
    }
}

enum relog_result site_relog(struct shard *s, struct bytes payload)
{
    const struct version_vector *logged = causal_logged_vector(s->site->causal);
    struct buf copy = buf_new(s->config.mem);
    struct version_vector deps = version_vector_new(s->config.mem);
    struct relog_call call = {.s = s, .payload = &copy};
    enum relog_result result = RELOG_DONE;
    struct stamp stamp;
    struct bytes meta;

    if (!site_can_append(s)) return RELOG_RETRY;
    call.effects = entry_effects_cursor(payload, &meta);
    /* An entry without a stamp is cleanup, which the replica repeats by itself. */
    if (stamp_decode(meta, &deps, &stamp) && !version_vector_includes(logged, stamp.dot)) {
        call.stamp = stamp;
        const bool fills_gap = find_lost_writes(logged, &stamp, &call.stamp);
        if (fills_gap) call.effects = cursor_of(BYTES_OF(""));
        if (!corruption_try(s, encode_entry, &call))
            result = RELOG_REJECTED;
        else if (!site_accept_remote_entry(
                     s, &(struct causal_entry){call.stamp, buf_bytes(&copy), NULL}) ||
                 fills_gap)
            result = s->site->remote.has_malformed ? RELOG_REJECTED : RELOG_RETRY;
        site_remote_after_delivery(s);
    }
    version_vector_free(&deps);
    buf_free(&copy);
    return result;
}
