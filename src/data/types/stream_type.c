/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the operations of the stream type (type.h). */
#include "data/backup_format.h"
#include "data/feed/change.h"
#include "data/multi/crdt_stream.h"
#include "data/rdb/decoder.h"
#include "data/rdb/part_dump.h"
#include "data/stream/stream.h"
#include "data/type.h"

static bool accepts_effect(const struct collection *c, const struct effect *e)
{
    const uint8_t part = e->field.at[0];
    struct stream_fields fields;

    (void)c;
    if (!tree_part_is_stream(part)) return false;
    if (e->kind != EFFECT_PUT) return true;
    if (part == PART_PENDING)
        return stream_pending_decode(e->value).consumer.len <= STREAM_NAME_MAX;
    if (part != PART_ENTRIES) return true;
    stream_fields_open(&fields, BYTES_OF(""), e->value);
    return fields.n > 0;
}

static bool dump_stream_payload(struct elements *e, uint64_t max_bytes, struct buf *out,
                                enum rdb_kind *footer_kind)
{
    struct stream_dump d;

    stream_dump_open(&d, &e->c, elements_load_value, e);
    stream_dump_next_part(&d, max_bytes, UINT32_MAX, out);
    stream_dump_close(&d);
    *footer_kind = d.footer_kind;
    return d.n_dumped == elements_count(e);
}

static void open_backup(struct part_dump *d, stream_dump_load_fn *load_value, void *ctx)
{
    stream_dump_open(&d->as.stream, d->c, load_value, ctx);
}

static void close_backup(struct part_dump *d)
{
    stream_dump_close(&d->as.stream);
}

static void pin_backup_walks(const struct part_dump *d, dump_pin_fn *pin, void *ctx)
{
    const struct stream_dump *s = &d->as.stream;
    const struct stream_walk *walks[] = {&s->entries, &s->groups, &s->consumers, &s->owned};

    for (size_t i = 0; i < sizeof walks / sizeof walks[0]; i++)
        pin(ctx, &walks[i]->walk, walks[i]->element.value.at);
}

static struct dump_part next_backup_part(struct part_dump *d, uint64_t n_done, struct buf *out)
{
    struct stream_dump *s = &d->as.stream;

    (void)n_done;
    stream_dump_next_part(s, BACKUP_PIECE_BYTES, BACKUP_PART_ELEMENTS, out);
    return (struct dump_part){.n_done = s->n_dumped, .footer_kind = s->footer_kind};
}

static const struct backup_type stream_backup = {open_backup, close_backup, pin_backup_walks,
                                                 next_backup_part};

static bool translate_for_feed(const struct effect *e, struct feed_change *c)
{
    switch (e->field.at[0]) {
    case PART_ENTRIES:
        c->field_kind = FEED_FIELD_TREE_KEY;
        c->field = e->field;
        return true;
    case PART_HEAD: return true;
    case PART_GROUPS:
        /* XGROUP CREATE with MKSTREAM creates an empty stream, whose head is all zeros. */
        c->value = BYTES_OF("");
        return (e->flags & EFFECT_CREATED) != 0;
    default: return false;
    }
}

static void put_feed_id(struct buf *out, struct stream_id id)
{
    buf_putf(out, "\"%llu-%llu\"", (unsigned long long)id.ms, (unsigned long long)id.seq);
}

static bool put_feed_tree_key(struct buf *out, struct bytes key)
{
    struct stream_key entry;

    if (!stream_key_decode(key, &entry)) return false;
    put_feed_id(out, entry.id);
    return true;
}

static enum feed_value put_feed_members(struct buf *out, const struct feed_change *c)
{
    if (c->field_kind != FEED_FIELD_NONE) return FEED_VALUE_FIELDS;
    buf_put(out, ",\"last_id\":", strlen(",\"last_id\":"));
    put_feed_id(out, stream_head_decode(c->value).last_id);
    return FEED_VALUE_NONE;
}

#define STREAM_PARTS                                                                               \
    (PART_BIT(PART_HEAD) | PART_BIT(PART_GROUPS) | PART_BIT(PART_CONSUMERS) |                      \
     PART_BIT(PART_PENDING) | PART_BIT(PART_OWNED) | PART_BIT(PART_ENTRIES))

const struct data_type stream_type = {
    "stream",                                                  /* name */
    "STREAMS",                                                 /* heading */
    "stream",                                                  /* encoding */
    "XLEN",                                                    /* length_command */
    TYPE_HAS_VALUES | TYPE_MAY_BE_EMPTY | TYPE_HAS_OWN_LAYOUT, /* flags */
    KIND_STREAM,                                               /* dump_kind */
    ERROR_MANY_STREAM,                                         /* leaderless_error */
    0,                                                         /* feature_level */
    {
        STREAM_PARTS,           /* parts */
        PART_ENTRIES,           /* range_part */
        collection_is_valid,    /* is_valid_record */
        stream_effect_is_valid, /* is_valid_effect */
        accepts_effect,         /* accepts_effect */
        stream_apply,           /* apply */
        stream_copy_to_result,  /* copy */
        dump_stream_payload,    /* dump */
        rdb_decode_stream,      /* decode */
        stream_has_element,     /* has_element */
        stream_split,           /* split */
        &stream_backup,         /* backup */
    },
    {
        translate_for_feed, /* translate */
        1,                  /* range_key_bytes_min */
        put_feed_tree_key,  /* put_tree_key */
        put_feed_members,   /* put_members */
        NULL,               /* edits */
    },
    {
        crdt_stream_is_valid_field, /* is_valid_field */
        NULL,                       /* is_valid_value; see crdt_stream_is_valid_value() */
        NULL,                       /* merge_versions */
        NULL,                       /* add_increments */
    },
};
