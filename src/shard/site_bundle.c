/* SPDX-License-Identifier: Apache-2.0 */
/* Collections at a site.  The effects of commands become writes of single cells (data/bundle.h),
 * and only those travel:
 *
 *   of an element   PUT, ADD or REMOVE with its field
 *   of a head       PUT of ITEM_MARK, or REMOVE, without a field
 *   of a DEL's mark REMOVE without a field
 *   meta            u8 type, plus SITE_ONLY_SEEN, then what the write saw (crdt/cell.h)
 *
 * So DEL names each element.  One effect with the site's vector would not do: a vector does not say how
 * much of a counter was seen.  For the same reason an expired collection is removed by writes.
 * Under `lww` DEL also leaves a mark with its time, for the elements that it has not seen (site_forget.c). */
#include "data/eval.h"
#include "shard/site.h"

/* ---- one write ---- */

bool site_is_of_bundle(const struct effect *e)
{
    return e->field.len > 0 || e->kind == EFFECT_REMOVE || e->type == ITEM_MARK;
}

/* Takes the type off what the write saw. */
static struct cell_name name_of(const struct effect *e, struct write *w)
{
    if (!site_is_of_bundle(e)) return CELL_STRING;
    w->seen = (struct bytes){e->meta.at + 1, e->meta.len - 1};
    w->only_seen = (e->meta.at[0] & SITE_ONLY_SEEN) != 0;
    return (struct cell_name){e->meta.at[0] & ~SITE_ONLY_SEEN, e->field};
}

bool site_bundle_takes(const struct effect *e, struct write w, bool lww)
{
    if (e->meta.len == 0) return false;
    const struct cell_name name = name_of(e, &w);
    return bundle_takes_write(name, &w, lww);
}

struct cell *site_bundle_load(struct site *site, struct bundle *b, struct cell_name name)
{
    struct cell *c = name.type == ITEM_STRING ? &site->cell : &site->element;
    struct cell_bytes bytes;

    site->has_found = false;
    c->reg.lww = cell_name_is_lww(name, site->lww);
    (void)bundle_get(b, name, &site->packed, &bytes);
    check(cell_decode(bytes.meta, bytes.value, causal_writers(site->causal), c));
    return c;
}

/* Members and heads have no value to lose, and a score is no text to be listed. */
static bool has_text(struct cell_name name)
{
    return name.type == ITEM_STRING ||
           (name.field.len > 0 && (name.type == ITEM_HASH || name.type == ITEM_LIST));
}

/* For CONFLICTS, if the key has several types now: their names stand for values. */
static void tell_types(struct shard *s, struct store_bundle *sb)
{
    struct bundle *b = &sb->bundle;
    struct reg types = reg_new(s->config.mem, false);

    for (enum item_type type = ITEM_STRING; type <= ITEM_LIST; type++) {
        const bool has = bundle_has_type(type) && bundle_count(b, type) > 0;
        if (!has && (type != ITEM_STRING || b->string != STRING_VALUE)) continue;
        const struct reg *r =
            &site_bundle_load(s->site, b, (struct cell_name){.type = type})->reg;
        const struct version v = {.dot = {r->n > 0 ? r->at[0].dot.writer : 0, type},
                                  .time = has ? bundle_tree(b, type)->begun : -1,
                                  .value = bytes_of_str(eval_type_name(type))};
        reg_put(&types, &v, NULL, 0);
    }
    if (types.n > 1) site_clash(s, sb->key, &types, &(struct clash){.any = true});
    reg_free(&types);
}

void site_bundle_join(struct shard *s, struct log_index index, const struct effect *e,
                      struct write w, bool again)
{
    const struct cell_name name = name_of(e, &w);
    struct store_bundle sb;
    struct clash clash;

    store_bundle_open(&sb, s->store, e->key, index, s->site->now);
    struct cell *c = site_bundle_load(s->site, &sb.bundle, name);
    if (s->config.bugs.removes_all && e->kind == EFFECT_REMOVE) c->reg.n = 0;
    if (s->config.bugs.sweeps_by_time) w.only_seen = false;
    check(cell_write(c, &w, &clash)); /* site_bundle_takes() */
    if (clash.any && !again && has_text(name)) site_clash(s, e->key, &c->reg, &clash);
    bundle_put(&sb.bundle, name, c, causal_writers(s->site->causal));
    if (!again && w.kind == WRITE_PUT && name.field.len == 0) tell_types(s, &sb);
    store_bundle_stage(&sb);
}

/* An own write: `e` has all but key, field and meta.  A REMOVE that is EXPIRED was asked for by no client. */
static void write_cell(struct shard *s, struct store_bundle *sb, struct cell_name name,
                       struct effect e)
{
    struct site *site = s->site;
    struct cell *c = site_bundle_load(site, &sb->bundle, name);
    const uint8_t only_seen = (e.flags & EFFECT_EXPIRED) != 0 ? SITE_ONLY_SEEN : 0;

    e.flags = 0;
    e.key = sb->key;
    e.field = name.field;
    site->seen.len = 0;
    if (name.type != ITEM_STRING) buf_put_u8(&site->seen, (uint8_t)name.type | only_seen);
    struct write w = site_see(s, c, &e);
    (void)name_of(&e, &w);
    check(cell_write(c, &w, NULL));
    if (s->config.bugs.forgets_early && name.field.len > 0) cell_forget(c, 0);
    bundle_put(&sb->bundle, name, c, causal_writers(site->causal));
    shard_log(s, &e);
}

/* ---- what commands emit ---- */

/* A deadline leaves the collection the time at which it was begun. */
static void write_head(struct shard *s, struct store_bundle *sb, enum item_type type,
                       int64_t deadline_ms, bool begins)
{
    uint8_t value[2 * sizeof deadline_ms];
    const struct effect e = {
        .kind = EFFECT_PUT,
        .type = ITEM_MARK,
        .value = {value, begins ? sizeof deadline_ms : sizeof value}};

    store_u64le(value, (uint64_t)deadline_ms);
    store_u64le(value + sizeof deadline_ms,
                (uint64_t)bundle_tree(&sb->bundle, type)->begun);
    write_cell(s, sb, (struct cell_name){.type = type}, e);
}

struct removal {
    uint64_t most; /* elements */
    bool asked;    /* by a client; else they are hidden, or over */
};

/* The elements of a range as EFFECT_CUT has it. */
static void remove_range(struct shard *s, struct store_bundle *sb, enum item_type type,
                         const struct effect *cut, struct removal how)
{
    struct buf field = buf_new(s->config.mem);

    while (how.most-- > 0 &&
           bundle_first(&sb->bundle, type, cut->field, cut->value, &field))
        write_cell(s, sb, (struct cell_name){type, buf_bytes(&field)},
                   (struct effect){.kind = EFFECT_REMOVE,
                                   .flags = how.asked ? 0 : EFFECT_EXPIRED});
    buf_free(&field);
}

/* The head goes last: until then its deadline hides what is left. */
static void remove_type(struct shard *s, struct store_bundle *sb, enum item_type type,
                        struct removal how)
{
    const struct bundle *b = &sb->bundle;

    if (bundle_count(b, type) > 0) remove_range(s, sb, type, &(struct effect){0}, how);
    if (bundle_count(b, type) == 0 && bundle_tree(b, type)->until_ms != 0)
        write_cell(s, sb, (struct cell_name){.type = type},
                   (struct effect){.kind = EFFECT_REMOVE});
}

/* A write removes all that its client was not shown: other types, and what is over. */
static void remove_but(struct shard *s, struct store_bundle *sb, enum item_type kept,
                       struct removal how)
{
    if (kept != ITEM_STRING && sb->bundle.string == STRING_VALUE)
        write_cell(s, sb, CELL_STRING, (struct effect){.kind = EFFECT_CLEAR});
    for (enum item_type type = ITEM_HASH; bundle_has_type(type); type++)
        if (type != kept) remove_type(s, sb, type, how);
}

/* Sites choose the same places in a list, so a new one ends in the dot of its entry. */
static void write_element(struct shard *s, struct store_bundle *sb, enum item_type type,
                          const struct effect *e)
{
    enum { DOT_AT = BUNDLE_PLACE_BYTES - sizeof(struct dot) };
    struct cell_name name = {type, e->field};
    uint8_t place[BUNDLE_PLACE_BYTES];

    if (type == ITEM_LIST && e->field.len != sizeof place) {
        check(e->field.len == DOT_AT);
        site_put_stamp(s);
        memcpy(place, e->field.at, DOT_AT);
        store_u64be(place + DOT_AT, s->site->stamp.dot.writer);
        store_u64be(place + DOT_AT + sizeof(uint64_t), s->site->stamp.dot.n);
        name.field = (struct bytes){place, sizeof place};
    }
    write_cell(s, sb, name, *e);
}

enum item_type site_shown_type(const struct shard *s, struct item item)
{
    return meta_is_bundle(item.meta) && bundle_show(&item, s->site->now.ms) ? item.type
                                                                            : ITEM_STRING;
}

/* It is staged even where the request stands: a commit would move the pages of collections that the
 * command has open. */
bool site_bundle_emit(struct shard *s, const struct effect *e, const struct item *item)
{
    const enum item_type shown = site_shown_type(s, *item);
    const enum item_type type = e->type != ITEM_NONE ? e->type : shown;
    const bool clears = e->kind == EFFECT_CLEAR && !e->by_context;
    const bool begins = type != shown && type != ITEM_STRING;
    const bool asked = shown != ITEM_STRING && (clears || type == ITEM_STRING);
    struct store_bundle sb;

    store_bundle_open(&sb, s->store, e->key, s->next_index, s->site->now);
    remove_but(s, &sb, clears || begins ? ITEM_NONE : type,
               (struct removal){clears && e->delta > 0 ? (uint64_t)e->delta : UINT64_MAX,
                                asked});
    if (asked && s->site->lww && !e->emptied)
        write_cell(s, &sb, CELL_CLEARED, (struct effect){.kind = EFFECT_REMOVE});
    /* A start joins effect by effect, and finds no bundle then: it counts by what is noted of a plain string (W1). */
    if (!clears && type == ITEM_STRING && sb.bundle.cells.c.tree.count == 0) {
        store_bundle_stage(&sb);
        return false;
    }
    if (clears)
        s->cleared = s->next_index;
    else if (type == ITEM_STRING)
        write_cell(s, &sb, CELL_STRING, *e);
    else if (e->kind == EFFECT_DEADLINE)
        write_head(s, &sb, type, e->deadline_ms, false);
    else if (e->kind == EFFECT_CUT)
        remove_range(s, &sb, type, e, (struct removal){UINT64_MAX, true});
    else
        write_element(s, &sb, type, e);
    if (begins) write_head(s, &sb, type, 0, true);
    store_bundle_stage(&sb);
    return true;
}

void site_bundle_sweep(struct shard *s, struct store_bundle *sb, struct cell_name name)
{
    write_cell(s, sb, name,
               (struct effect){.kind = EFFECT_REMOVE, .flags = EFFECT_EXPIRED});
}

void site_bundle_sweep_type(struct shard *s, struct store_bundle *sb, enum item_type type,
                            uint64_t most)
{
    remove_type(s, sb, type, (struct removal){most, false});
}
