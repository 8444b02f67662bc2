/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the current state of keys and elements in one entry of the MODE multi change feed
 * (site_feed.h).
 *
 * A write to an element is reported as a change of that element only. That is correct only if the
 * reader holds the collection that clients see now, but concurrent writes can give a key several
 * types. So the whole key is reported again if the effect belongs to another type than the visible
 * one, if the key has several types, or if the effect is a bulk write (crdt/bulk_write.h). The
 * write that changes the visible type always meets one of these rules.
 *
 * Collections are reported regardless of their expiry time, until the site removes their elements.
 * The reader therefore still has the elements if another site extends the TTL. */
#pragma once

#include "data/multi/siblings.h"
#include "data/stream/stream_tree.h"
#include "shard/multi/replication/site_feed.h"
#include "shard/multi/replication/site_feed_cursor.h"
#include "shard/multi/site.h"

/* The state of building one feed entry. */
struct site_feed_builder {
    struct shard *shard;
    struct feed_filter filter;
    bool is_full, for_leader, reports_json_siblings;
    enum site_feed_siblings siblings_form;
    struct site_feed_cursor cursor;
    struct buf *changes;
    /* The work that the entry may still do, in effects, keys and elements. */
    int64_t units_left;
    /* The hashes of the keys and elements that the entry has reported. */
    struct hmap reported;
    struct buf scratch;
    struct sibling_list siblings;
    uint32_t n_omitted_siblings;
    bool is_out_of_memory; /* A large string was left out, so the entry must not be sent. */

    /* The key that is being reported. `name` points into a log entry or the store. */
    struct site_feed_key {
        bool is_open, is_collection;
        struct bytes name;
        struct store_crdt_collection stored; /* Open only if `is_collection` is set. */
        /* The type that is reported, or ITEM_NONE if the key is deleted. */
        enum item_type type;
        bool has_other_types;
        int64_t expire_at_ms;
        /* The key's expiry time must be reported after the changes of its elements. */
        bool needs_expire_change;
        /* For site_feed_finish_stream(): whether the counters must be reported, and the lowest ID
         * of the changed entries, if there are any. */
        bool needs_stream_head, has_stream_entries;
        struct stream_id lowest_entry_id;
    } key;
};

/* Returns whether the entry may do more work. */
bool site_feed_has_budget(const struct site_feed_builder *b);
/* Returns whether a large key is reported in part. Nothing else may be reported until
 * site_feed_continue_large_key() has completed that key. */
bool site_feed_is_in_large_key(const struct site_feed_cursor *c);
/* Reports the key or element that the effect `e` of the log entry `dot` has changed. Call
 * site_feed_close_key() after the last effect. */
void site_feed_report_effect(struct site_feed_builder *b, const struct effect *e, struct dot dot);
/* These two functions append a change of the open key, in the JSON form and in the full form. */
void site_feed_put_change(struct site_feed_builder *b, struct feed_change change);
void site_feed_put_effect(struct site_feed_builder *b, struct effect e);

/* Completes the changes of the key that was reported last. */
void site_feed_close_key(struct site_feed_builder *b);
/* Reports a key that a snapshot has found, unless the key is deleted. */
void site_feed_report_scanned_key(struct site_feed_builder *b, struct bytes key);
/* Reports the system item of a request id in the full form. */
void site_feed_report_request_id(struct site_feed_builder *b, struct bytes key, struct bytes value);
/* Reports the next part of the large key that is reported in part. */
void site_feed_continue_large_key(struct site_feed_builder *b);

/* ---- json/site_feed_json.c: the open key is a JSON document, and the form is not full ---- */

/* Reports the path and the value of the node with this tree key, or its removal. */
void site_feed_report_json_node(struct site_feed_builder *b, struct bytes key);
/* Reports what the write of the cell with this tree key has changed, if anything. */
void site_feed_report_json_element(struct site_feed_builder *b, struct bytes key);
/* Returns whether `e` is a renewal or a cleanup inside a JSON document. If such a write changes a
 * value, its entry also writes a container or an array's header around that value. */
bool site_feed_omits_json_effect(const struct effect *e);

/* ---- site_feed_stream.c: the open key is a stream ---- */

/* Reports the element whose cell has this field. */
void site_feed_report_stream_element(struct site_feed_builder *b, struct bytes field);
/* If `field` is a pending entry whose group appears and disappears with such entries, reports that
 * group (A5 in data/multi/stream_amendment.h). */
void site_feed_report_surviving_group(struct site_feed_builder *b, struct bytes field);
/* Reports the consumers that the write `e` may have made visible together with their group (A3 in
 * data/multi/stream_amendment.h). */
void site_feed_report_revealed_consumers(struct site_feed_builder *b, const struct effect *e);
/* Reports the elements from the tree key `from` on, and returns whether the last one was reached.
 * If not, appends the next tree key to `resume_at`. */
bool site_feed_report_stream(struct site_feed_builder *b, struct bytes from, struct buf *resume_at);
/* Reports the groups and counters that depend on the reported elements. */
void site_feed_finish_stream(struct site_feed_builder *b);

/* Returns the earliest time from `now_ms` on at which a version or counter row of `c` expires, by
 * its own TTL or by the TTL that it shares with concurrent writes. Returns 0 if there is none. */
int64_t site_feed_next_expiry_ms(const struct cell *c, int64_t now_ms);
