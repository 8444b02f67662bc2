/* SPDX-License-Identifier: Apache-2.0 */
/* Applies catalog entries, and turns the result into a manifest. See restore_plan.h. */
#include "backup/archive/read/restore_plan.h"

#include "backup/archive/catalog_keys.h"
#include "backup/archive/read/segment_reader.h"
#include "data/effect.h"
#include "data/rdb/dump.h"
#include "data/rdb/file_writer.h"
#include "libclient/report.h"

#define MIRROR_OPTION " MIRROR yes"

static size_t count_items(const struct restore_plan *p)
{
    return p->items.len / sizeof(struct catalog_item);
}

static struct catalog_item *item_at(const struct restore_plan *p, size_t i)
{
    return (struct catalog_item *)(void *)p->items.at + i;
}

/* Returns the item with this key, and inserts it if necessary. */
static struct catalog_item *ensure_item(struct restore_plan *p, struct bytes key)
{
    const size_t n = count_items(p);
    size_t i = n;

    while (i > 0 && bytes_compare(buf_bytes(&item_at(p, i - 1)->key), key) >= 0)
        i--;
    if (i < n && bytes_equal(buf_bytes(&item_at(p, i)->key), key)) return item_at(p, i);
    buf_extend(&p->items, sizeof(struct catalog_item));
    struct catalog_item *item = item_at(p, i);
    memmove(item + 1, item, (n - i) * sizeof *item);
    *item = (struct catalog_item){buf_new(p->items.mem), buf_new(p->items.mem), 0};
    buf_put(&item->key, key.at, key.len);
    return item;
}

static void remove_item(struct restore_plan *p, struct catalog_item *item)
{
    buf_free(&item->key);
    buf_free(&item->value);
    p->items.len -= sizeof *item;
    memmove(item, item + 1, (size_t)(item_at(p, count_items(p)) - item) * sizeof *item);
}

static bool apply_catalog_effect(struct restore_plan *p, const struct effect *e)
{
    struct bytes name;

    if (catalog_key_parse(e->key, &name) == CATALOG_KEY_KEYSPACE &&
        (!manifest_is_valid_name(name) || e->value.len > MANIFEST_POLICY_MAX))
        return false;
    struct catalog_item *item = ensure_item(p, e->key);
    item->value.len = 0;
    if (e->kind == EFFECT_PUT)
        buf_put(&item->value, e->value.at, e->value.len);
    else
        remove_item(p, item);
    return e->kind == EFFECT_PUT || e->kind == EFFECT_DELETE;
}

static bool apply_catalog_record(struct restore_plan *p, const struct segment_record *r)
{
    struct cursor in = cursor_of(r->effects);
    enum effect_result result;
    struct bytes name;
    struct effect e;

    while ((result = effect_decode(&in, &e)) == EFFECT_OK)
        if (!apply_catalog_effect(p, &e)) return false;
    for (size_t i = 0; i < count_items(p); i++)
        if (catalog_key_parse(buf_bytes(&item_at(p, i)->key), &name) == CATALOG_KEY_KEYSPACE &&
            names_contain(r->names, name))
            item_at(p, i)->created_ms = r->commit_ms;
    if (r->keyspace.len > 0) {
        struct planned_adoption a = {.time_ms = r->commit_ms,
                                     .moves_keys = (r->flags & CATALOG_MOVES_KEYS) != 0};
        memcpy(a.keyspace, r->keyspace.at, r->keyspace.len);
        buf_put(&p->adoptions, &a, sizeof a);
    }
    p->omissions |= r->flags & (CATALOG_OMITS_FUNCTIONS | CATALOG_OMITS_USERS);
    return result == EFFECT_END;
}

/* Applies a segment's catalog entries. Returns SEGMENT_READ_RECORD at the covering cut. */
static enum segment_read_result read_catalog_segment(struct restore_plan *p,
                                                     struct segment_reader *reader)
{
    enum segment_read_result result;
    struct segment_record r;

    while ((result = segment_reader_next(reader, &r)) == SEGMENT_READ_RECORD &&
           !segment_record_covers(&r, p->wanted, p->time_ms))
        if (r.kind == SEGMENT_CATALOG && r.commit_ms < p->time_ms && !apply_catalog_record(p, &r))
            return segment_reader_report_corrupt(reader, "invalid catalog entry");
    return result;
}

bool restore_plan_load(struct restore_plan *p, struct archive *a, const struct stored_generation *g,
                       int64_t time_ms, const struct arg_list *wanted)
{
    const struct catalog_segment *segments = (const void *)g->state.catalog_segments.at;
    const size_t n = g->state.catalog_segments.len / sizeof *segments;
    enum segment_read_result result = SEGMENT_READ_END;
    struct segment_reader reader;

    *p = (struct restore_plan){
        a, g, time_ms, wanted, buf_new(a->mem), buf_new(a->mem), .omissions = 0};
    segment_reader_init(&reader, a, &g->objects);
    reader.identity = g->state.identity;
    for (size_t i = 0; i < n && result == SEGMENT_READ_END; i++) {
        if (segments[i].first_commit_ms >= time_ms || segments[i].number - 1 >= g->n_segments)
            continue;
        for (size_t next = i; next < n && next < i + OBJECTS_AHEAD; next++)
            if (segments[next].first_commit_ms < time_ms)
                segment_reader_prefetch(&reader, segments[next].number - 1);
        segment_reader_seek(&reader, segments[i].number - 1);
        result = read_catalog_segment(p, &reader);
    }
    segment_reader_close(&reader);
    p->is_corrupt = result == SEGMENT_READ_CORRUPT;
    return result == SEGMENT_READ_END || result == SEGMENT_READ_RECORD;
}

void restore_plan_free(struct restore_plan *p)
{
    while (count_items(p) > 0)
        remove_item(p, item_at(p, count_items(p) - 1));
    buf_free(&p->items);
    buf_free(&p->adoptions);
}

const struct catalog_item *restore_plan_next_keyspace(const struct restore_plan *p, size_t *at,
                                                      struct bytes *name)
{
    while (*at < count_items(p)) {
        const struct catalog_item *item = item_at(p, (*at)++);
        if (catalog_key_parse(buf_bytes(&item->key), name) == CATALOG_KEY_KEYSPACE &&
            item->created_ms != 0 && arg_list_selects(p->wanted, *name))
            return item;
    }
    return NULL;
}

static const uint8_t *find_mirror_option(const struct catalog_item *keyspace)
{
    const struct buf *policy = &keyspace->value;

    return policy->len == 0 ? NULL
                            : memmem(policy->at, policy->len, MIRROR_OPTION, strlen(MIRROR_OPTION));
}

/* Leaves out MIRROR yes, as an ordinary backup does, because a mirror refuses writes. */
static void add_keyspace(struct manifest *m, struct bytes name, const struct catalog_item *item)
{
    const uint8_t *option = find_mirror_option(item);
    const size_t before = option != NULL ? (size_t)(option - item->value.at) : item->value.len;
    struct buf policy = buf_new(m->mem);

    buf_put(&policy, item->value.at, before);
    if (option != NULL)
        buf_put(&policy, option + strlen(MIRROR_OPTION),
                item->value.len - before - strlen(MIRROR_OPTION));
    manifest_add_keyspace(m, name, buf_bytes(&policy));
    buf_free(&policy);
}

void restore_plan_fill_manifest(const struct restore_plan *p, struct manifest *m)
{
    const struct catalog_item *item;
    struct bytes name;

    for (size_t at = 0; (item = restore_plan_next_keyspace(p, &at, &name)) != NULL;)
        add_keyspace(m, name, item);
    for (size_t i = 0; i < count_items(p); i++) {
        item = item_at(p, i);
        const enum catalog_key kind = catalog_key_parse(buf_bytes(&item->key), &name);
        if (kind == CATALOG_KEY_FUNCTION) rdb_put_function(&m->functions, buf_bytes(&item->value));
        if (kind == CATALOG_KEY_USERS) buf_put(&m->users, item->value.at, item->value.len);
    }
    if (m->functions.len > 0)
        dump_put_footer(&m->functions, KIND_STRING, crc64(0, buf_bytes(&m->functions)));
}

void restore_plan_print_omissions(const struct restore_plan *p, bool without_users)
{
    struct bytes name;

    for (size_t i = 0; i < count_items(p); i++) {
        const struct catalog_item *item = item_at(p, i);
        if (catalog_key_parse(buf_bytes(&item->key), &name) != CATALOG_KEY_KEYSPACE ||
            !arg_list_selects(p->wanted, name))
            continue;
        if (item->created_ms == 0)
            print_note("keyspace %.*s is not restored, because the backup's --keyspace options "
                       "leave it out",
                       BYTES_ARGS(name));
        else if (find_mirror_option(item) != NULL)
            print_note("keyspace %.*s is restored without MIRROR yes", BYTES_ARGS(name));
    }
    if (p->wanted->n == 0 && (p->omissions & CATALOG_OMITS_FUNCTIONS) != 0)
        print_note("functions are not restored, because the backup has left them out");
    if (p->wanted->n == 0 && !without_users && (p->omissions & CATALOG_OMITS_USERS) != 0)
        print_note("users are not restored, because the backup has left them out");
}
