/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the records of a continuous backup to its catalog. */
#include "backup/archive/format1/catalog.h"

#include "base/hash.h"
#include "mirror/feed/parse.h"

struct archive_catalog catalog_new(struct mem *mem)
{
    return (struct archive_catalog){
        .mem = mem, .keyspaces = hmap_new(mem), .streams = hmap_new(mem), .spans = buf_new(mem)};
}

static void free_stream(struct archive_catalog *c, struct catalog_stream *s)
{
    buf_free(&s->name);
    buf_free(&s->sources);
    mem_free(c->mem, s, sizeof *s);
}

static void free_keyspace(struct archive_catalog *c, struct catalog_keyspace *k)
{
    buf_free(&k->policy);
    mem_free(c->mem, k, sizeof *k);
}

void catalog_free(struct archive_catalog *c)
{
    void *item;

    for (uint64_t at = 0; (item = hmap_next_value(&c->streams, &at)) != NULL;)
        free_stream(c, item);
    for (uint64_t at = 0; (item = hmap_next_value(&c->keyspaces, &at)) != NULL;)
        free_keyspace(c, item);
    hmap_free(&c->streams);
    hmap_free(&c->keyspaces);
    buf_free(&c->spans);
    *c = catalog_new(c->mem);
}

struct catalog_keyspace *catalog_find_keyspace(const struct archive_catalog *c, struct bytes name)
{
    return hmap_find(&c->keyspaces, hash64(name));
}

struct catalog_stream *catalog_find_stream(const struct archive_catalog *c, uint32_t shard)
{
    return hmap_find(&c->streams, shard);
}

struct archive_record catalog_stream_record(const struct catalog_stream *s)
{
    return (struct archive_record){.kind = ARCHIVE_STREAM,
                                   .name = buf_bytes(&s->name),
                                   .position = s->position,
                                   .slot_first = s->slot_first,
                                   .slot_last = s->slot_last,
                                   .limit = s->limit,
                                   .sources = buf_bytes(&s->sources)};
}

size_t catalog_n_spans(const struct archive_catalog *c)
{
    return c->spans.len / sizeof(struct archive_span);
}

struct archive_span catalog_span_at(const struct archive_catalog *c, size_t i)
{
    check(i < catalog_n_spans(c));
    return ((const struct archive_span *)(const void *)c->spans.at)[i];
}

struct archive_span catalog_last_span(const struct archive_catalog *c)
{
    return catalog_span_at(c, catalog_n_spans(c) - 1);
}

static bool apply_keyspace_record(struct archive_catalog *c, const struct archive_record *r)
{
    struct catalog_keyspace *k = catalog_find_keyspace(c, r->name);

    if (r->name.len == 0 || r->name.len > MANIFEST_NAME_MAX ||
        memchr(r->name.at, 0, r->name.len) != NULL || r->policy.len > MANIFEST_POLICY_MAX)
        return false;
    if (k == NULL) {
        k = mem_alloc(c->mem, sizeof *k);
        *k = (struct catalog_keyspace){.policy = buf_new(c->mem), .added_at_record = c->n_records};
        memcpy(k->name, r->name.at, r->name.len);
        hmap_put(&c->keyspaces, hash64(r->name), k);
        c->is_span_open = false;
    }
    if (!bytes_equal(buf_bytes(&k->policy), r->policy)) buf_set(&k->policy, r->policy);
    return true;
}

static bool apply_drop_record(struct archive_catalog *c, struct bytes name)
{
    struct catalog_keyspace *k = hmap_remove(&c->keyspaces, hash64(name));
    struct hmap remaining = hmap_new(c->mem);
    struct catalog_stream *s;

    if (k == NULL) return false;
    for (uint64_t at = 0; (s = hmap_next_value(&c->streams, &at)) != NULL;) {
        if (s->keyspace == k)
            free_stream(c, s);
        else
            hmap_put(&remaining, s->shard, s);
    }
    hmap_free(&c->streams);
    c->streams = remaining;
    free_keyspace(c, k);
    c->is_span_open = false;
    return true;
}

static bool apply_stream_record(struct archive_catalog *c, const struct archive_record *r)
{
    struct stream_name_parts name;

    if (!parse_feed_stream_name(r->name, &name) || r->slot_first > r->slot_last ||
        r->slot_last >= SLOTS)
        return false;
    struct catalog_keyspace *k = catalog_find_keyspace(c, name.keyspace);
    struct catalog_stream *s = catalog_find_stream(c, name.shard);
    if (k == NULL) return false;
    if (s == NULL) {
        s = mem_alloc(c->mem, sizeof *s);
        *s = (struct catalog_stream){name.shard, k, buf_new(c->mem), buf_new(c->mem), .limit = 0};
        buf_put(&s->name, r->name.at, r->name.len);
        buf_put(&s->sources, r->sources.at, r->sources.len);
        hmap_put(&c->streams, s->shard, s);
    }
    s->position = r->position;
    s->slot_first = r->slot_first;
    s->slot_last = r->slot_last;
    s->limit = r->limit;
    return true;
}

static bool apply_span_record(struct archive_catalog *c, const struct archive_record *r)
{
    struct cursor in = cursor_of(r->limits);
    const size_t n = catalog_n_spans(c);
    uint32_t shard;

    while (get_u32(&in, &shard)) {
        struct catalog_stream *s = catalog_find_stream(c, shard);
        if (s == NULL || !get_u64(&in, &s->limit)) return false;
    }
    if (r->kind == ARCHIVE_HORIZON) c->is_span_open = true;
    if (n > 0 && r->span.from_ms < catalog_last_span(c).from_ms) return true;
    if (n > 0 && r->span.from_ms == catalog_last_span(c).from_ms) c->spans.len -= sizeof r->span;
    buf_put(&c->spans, &r->span, sizeof r->span);
    return true;
}

bool catalog_apply_record(struct archive_catalog *c, const struct archive_record *r)
{
    struct catalog_stream *s;

    c->n_records++;
    switch (r->kind) {
    case ARCHIVE_HEAD: c->cluster = r->head.cluster; return true;
    case ARCHIVE_KEYSPACE: return apply_keyspace_record(c, r);
    case ARCHIVE_DROP: return apply_drop_record(c, r->name);
    case ARCHIVE_STREAM: return apply_stream_record(c, r);
    case ARCHIVE_HORIZON:
    case ARCHIVE_SPAN: return apply_span_record(c, r);
    case ARCHIVE_ENTRY: break;
    }
    s = catalog_find_stream(c, r->entry.shard);
    if (s != NULL) s->position = r->position;
    return s != NULL;
}
