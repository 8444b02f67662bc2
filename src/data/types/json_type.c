/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the operations of the JSON type (type.h). */
#include "data/collection/bulk.h"
#include "data/feed/json_feed.h"
#include "data/json/commands/request.h"
#include "data/json/rdb/rdb.h"
#include "data/multi/crdt_json.h"

/* Copies the document as its text, so that the change feed can report the copy. */
static bool copy_document(struct result_set *g, struct bytes key, enum item_type type)
{
    struct buf text = eval_scratch_buf(g->call);
    struct json_writer w = {.out = &text, .max_bytes = ELEMENT_VALUE_MAX};
    struct json_request q;

    (void)type;
    if (!json_request_open(&q, g->call, key)) return false;
    q.document.omits_keys = true;
    json_write_node(&w, q.source, &q.document.root);
    if (w.is_full || q.document.is_out_of_memory)
        g->error = text.len > ELEMENT_VALUE_MAX ? ERROR_WRITE_LARGE : ERROR_WRITE_MEMORY;
    else
        json_result_set_add_document(g, buf_bytes(&text),
                                     json_measure(q.source, &q.document.root, q.mem));
    json_request_close(&q);
    buf_free(&text);
    return true;
}

const struct data_type json_type = {
    "ReJSON-RL",                           /* name */
    "JSON",                                /* heading */
    "raw",                                 /* encoding */
    "EXISTS",                              /* length_command */
    TYPE_HAS_VALUES | TYPE_HAS_OWN_LAYOUT, /* flags */
    KIND_MODULE,                           /* dump_kind */
    ERROR_NONE,                            /* leaderless_error */
    5,                                     /* feature_level */
    {
        PART_BIT(PART_JSON) | PART_BIT(PART_JSON_EDIT), /* parts */
        0,                                              /* range_part */
        collection_is_valid,                            /* is_valid_record */
        json_effect_is_valid,                           /* is_valid_effect */
        json_accepts_effect,                            /* accepts_effect */
        json_apply_effect,                              /* apply */
        copy_document,                                  /* copy */
        json_rdb_dump,                                  /* dump */
        json_rdb_decode,                                /* decode */
        json_rdb_has_element,                           /* has_element */
        json_rdb_split,                                 /* split */
        &json_backup,                                   /* backup */
    },
    {
        json_feed_translate, /* translate */
        0,                   /* range_key_bytes_min */
        NULL,                /* put_tree_key */
        NULL,                /* put_members */
        &json_feed_edits,    /* edits */
    },
    {
        json_key_is_valid,        /* is_valid_field */
        NULL,                     /* is_valid_value */
        NULL,                     /* merge_versions */
        crdt_json_add_increments, /* add_increments */
    },
};
