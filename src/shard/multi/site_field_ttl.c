/* SPDX-License-Identifier: Apache-2.0 */
/* Writes hash fields and their TTLs at a site (one server's replica of a MODE multi shard). Field
 * TTLs need feature level 5. tests/model/multi/field_ttl.py is the model.
 *
 * A TTL is stored in the field's cell, with each value and counter row that the writing replica had
 * seen (crdt/expiry_set.h). It disappears together with that data, and a concurrent HSET does not
 * get the TTL. The field has the longest TTL of all its data (cell_field_expiry_ms()). From
 * level 6 an increment says nothing about the TTL (crdt/lifetime.h).
 *
 * Commands skip an expired field, as in the other modes, but do not remove it, because another
 * replica may have extended the TTL. The background cleanup removes the field once all writes from
 * before its expiry time have arrived (site_tombstones.c). */
#include "base/mutation.h"
#include "data/collection/field_ttl.h"
#include "shard/multi/site.h"

static const struct collection *visible_hash(const struct crdt_collection *b)
{
    return &crdt_collection_visible_tree(b, ITEM_HASH)->c;
}

bool site_is_expired_field(const struct crdt_collection *b, struct cell_name name,
                           int64_t before_ms)
{
    if (name.type != ITEM_HASH || name.field.len == 0) return false;
    const int64_t expiry_ms = field_ttl_expiry_ms(visible_hash(b), name.field);
    return expiry_ms != 0 && expiry_ms < before_ms;
}

/* Sets the expiry time of an existing field. The time 0 removes the TTL. */
static void write_field_ttl(struct shard *s, struct store_crdt_collection *sb,
                            struct cell_name name, int64_t expiry_ms)
{
    site_collection_write_cell(
        s, sb, name,
        (struct effect){.kind = EFFECT_EXPIRY, .expires_at_ms = expiry_from_field_ttl(expiry_ms)});
}

static void apply_ttl_effect(struct shard *s, struct store_crdt_collection *sb,
                             const struct effect *e)
{
    struct buf field = buf_new(mem_temporary(s->config.mem));
    struct tree_element element;

    buf_put(&field, e->field.at, e->field.len);
    field.at[0] = PART_FIELDS;
    if (tree_find(&visible_hash(&sb->crdt)->tree, buf_bytes(&field), &element))
        write_field_ttl(s, sb, (struct cell_name){ITEM_HASH, buf_bytes(&field)},
                        e->kind == EFFECT_PUT ? (int64_t)load_u64be(e->value.at) : 0);
    buf_free(&field);
}

/* Writes a field and keeps its TTL. An expired field is removed first. Below feature level 6 the
 * write may begin a counter row or a value without a TTL, so the TTL may have to be repeated. */
static void write_with_same_ttl(struct shard *s, struct store_crdt_collection *sb,
                                struct cell_name name, const struct effect *e)
{
    if (site_is_expired_field(&sb->crdt, name, site_collection_now_ms(s)))
        site_collection_clean_element(s, sb, name);
    const int64_t expiry_ms = field_ttl_expiry_ms(visible_hash(&sb->crdt), name.field);
    site_collection_write_cell(s, sb, name, *e);
    if (expiry_ms != 0 && field_ttl_expiry_ms(visible_hash(&sb->crdt), name.field) != expiry_ms &&
        !IS_MUTANT(s->config.mutant, site_increment_persists))
        write_field_ttl(s, sb, name, expiry_ms);
}

void site_write_hash_field(struct shard *s, struct store_crdt_collection *sb,
                           const struct effect *e)
{
    const struct cell_name name = {ITEM_HASH, e->field};

    if (e->field.at[0] == PART_TTLS && s->site->intent.keeps_ttl) return;
    if (e->field.at[0] == PART_TTLS)
        apply_ttl_effect(s, sb, e);
    else if (e->kind == EFFECT_ADD || (e->kind == EFFECT_PUT && s->site->intent.keeps_ttl))
        write_with_same_ttl(s, sb, name, e);
    else
        site_collection_write_cell(s, sb, name, *e);
}

/* Any replica may remove the fields. To avoid duplicates, only the first one sends the events. */
void site_record_field_expiry_event(struct shard *s, const struct store_crdt_collection *sb)
{
    const bool is_empty = crdt_collection_count(&sb->crdt, ITEM_HASH) == 0;
    const struct effect e = {
        .kind = is_empty ? EFFECT_DELETE : EFFECT_REMOVE, .key = sb->key, .is_field_expiry = true};

    if (s->notify.events != NULL && s->site->ids[0].v == s->config.self.v)
        event_record_effect(s->notify.events, &e);
}
