/* SPDX-License-Identifier: Apache-2.0 */
/* The cursor of a MODE multi change feed (site_feed.h), and its text form, the entry id.
 *
 * A cursor has two version vectors. `done` includes the log entries that were reported.
 * The reported values are a site's current ones, so they can be newer than `done`. `shown`
 * includes every write that those values may reflect. A site serves a cursor only if the
 * site has all of `shown`. Otherwise a reader could keep the value of a lost write forever.
 *
 * The id is COUNT-DIGITS. COUNT is 0 during a snapshot, and otherwise 1 plus the number of
 * changes in `done`. DIGITS is the format number 1, followed by these bytes, with five
 * digits for each u16 and three digits for a last single byte:
 *
 *      u8 flags, `shown` (version_vector_encode()), `done`, `partial` (version_vector_encode()),
 *      u8 count, and for each hint u32 log, varint index
 *      flag 1   varint place, varint skip, and u64 u64 last_key if skip is not 0
 *      flag 2   blob key, u8 type, blob position, `start_vector`
 *      flag 4   varint time_ms
 *      flag 8   varint done_timestamp, from feature level 6
 *      u32 checksum of the preceding bytes and the shard's group id
 *
 * `done` and `start_vector` are one varint for each writer in `shown`: the distance to `shown`. */
#pragma once

#include "base/hash.h"
#include "crdt/dot.h"
#include "data/item.h"

/* The progress of a snapshot, which scans the site's live keys in the order of their
 * places. The log reports the changes of keys that the scan has passed. */
struct site_feed_scan {
    bool is_active;
    /* The scan continues at `place`, after skipping `skip` keys there. `last_key` is the hash of
     * the last skipped key, and detects whether the keys at `place` have changed. */
    struct key_position place;
    uint32_t skip;
    struct hash128 last_key;
};
#define SITE_FEED_SCAN_END UINT64_MAX

/* The last key whose whole value did not fit into one feed entry. */
struct site_feed_large_key {
    bool is_set;
    struct buf key;
    enum item_type type; /* ITEM_NONE once the whole value has been reported. */
    /* The tree key at which a collection continues, or the u64 offset in a string. */
    struct buf position;
    /* The site's version vector when the first part was read. The value includes these
     * writes, so their log entries need not be reported for this key. */
    struct version_vector start_vector;
};

/* A shortcut into one replica's log: the cursor has reported all entries before `index` in the log
 * `log_id`. That replica then need not search for the first unreported entry. */
struct site_feed_hint {
    uint32_t log_id;
    struct log_index index;
};
enum { SITE_FEED_HINTS_MAX = 5 };

struct site_feed_cursor {
    struct version_vector done, shown;
    /* For each writer whose next log entry was reported in part, the offset of the first
     * unreported effect. An entry has the same layout at every site. */
    struct version_vector partial;
    /* The hints of the last sites that served the cursor, most recent first. With only one
     * hint, a reader that alternates between sites could search forever. */
    struct site_feed_hint hints[SITE_FEED_HINTS_MAX];
    uint8_t n_hints;
    struct site_feed_scan scan;
    struct site_feed_large_key large_key;
    int64_t time_ms; /* The last commit time in the full form, or 0. */
    /* No log entry in `done` has a later timestamp, unless the entry is from another history: sites
     * that all start from old disks reuse the ids of their lost writes. 0 if it is unknown. */
    int64_t done_timestamp;
};

/* Returns a cursor at the start of the feed. */
struct site_feed_cursor site_feed_cursor_new(struct mem *mem);
void site_feed_cursor_free(struct site_feed_cursor *c);
/* Appends the id of `c`, a cursor of the shard `group`. c->shown must include c->done
 * and c->large_key.start_vector. */
void site_feed_cursor_format(struct buf *out, const struct site_feed_cursor *c,
                             struct group_id group);
/* Parses an id into the new cursor `out`. Returns false if the id is malformed or belongs
 * to another shard. */
MUST_USE bool site_feed_cursor_parse(struct bytes id, struct group_id group,
                                     struct site_feed_cursor *out);
