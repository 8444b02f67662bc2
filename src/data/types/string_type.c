/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the operations of plain and chunked strings (type.h). */
#include "data/collection/chunks.h"
#include "data/feed/change.h"
#include "data/multi/merged.h"
#include "data/type.h"

const struct data_type string_type = {
    "string",                            /* name */
    "STRINGS",                           /* heading */
    "raw",                               /* encoding */
    "STRLEN",                            /* length_command */
    TYPE_HAS_VALUES | TYPE_MAY_BE_EMPTY, /* flags */
    KIND_STRING,                         /* dump_kind */
    ERROR_NONE,                          /* leaderless_error */
    0,                                   /* feature_level */
    {0},                                 /* tree */
    {0},                                 /* feed */
    {
        NULL,                   /* is_valid_field */
        NULL,                   /* is_valid_value */
        merged_string_versions, /* merge_versions */
        merged_add_to_number,   /* add_increments */
    },
};

static bool accepts_chunk_effect(const struct collection *c, const struct effect *e)
{
    (void)c;
    return e->kind == EFFECT_PUT;
}

static void apply_chunk_effect(struct collection *c, const struct effect *e)
{
    if (e->kind == EFFECT_PUT)
        chunks_write(&c->tree, chunks_key_offset(e->field), e->value);
    else
        collection_apply_plain(c, e);
}

static bool translate_chunk_for_feed(const struct effect *e, struct feed_change *c)
{
    c->offset = chunks_key_offset(e->field);
    return true;
}

static enum feed_value put_chunk_feed_members(struct buf *out, const struct feed_change *c)
{
    feed_put_integer(out, ",\"offset\":", (int64_t)c->offset);
    return FEED_VALUE_STRING;
}

/* DUMP and RESTORE treat a chunked string as a plain string. */
const struct data_type chunked_string_type = {
    "string",        /* name */
    "STRINGS",       /* heading */
    "raw",           /* encoding */
    "STRLEN",        /* length_command */
    TYPE_HAS_VALUES, /* flags */
    KIND_STRING,     /* dump_kind */
    ERROR_NONE,      /* leaderless_error */
    0,               /* feature_level */
    {
        PART_BIT(PART_CHUNKS),  /* parts */
        0,                      /* range_part */
        collection_is_valid,    /* is_valid_record */
        chunks_is_valid_effect, /* is_valid_effect */
        accepts_chunk_effect,   /* accepts_effect */
        apply_chunk_effect,     /* apply */
        bulk_gather_elements,   /* copy */
        NULL,                   /* dump */
        NULL,                   /* decode */
        NULL,                   /* has_element */
        NULL,                   /* split */
        &elements_backup,       /* backup */
    },
    {
        translate_chunk_for_feed, /* translate */
        0,                        /* range_key_bytes_min */
        NULL,                     /* put_tree_key */
        put_chunk_feed_members,   /* put_members */
        NULL,                     /* edits */
    },
    {0}, /* merge */
};
