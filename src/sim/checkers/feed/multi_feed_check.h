/* SPDX-License-Identifier: Apache-2.0 */
/* Checks what readers of the MODE multi change feed hold (workloads/feed/multi_feed_reader.h). A
 * site is one server's replica of the shard.
 *
 *    FM1  After an entry with the field `current`, the reader has the keys that the site
 *         showed to clients when it built the entry.
 *    FM2  GONE needs a short log or a new replica, and LOST or FUTURE needs a lost disk.
 *    FM3  In the quiet period, the reader reaches the state of all sites.
 *    FM4  In the full form, exactly the entries with `current` have a commit time and a
 *         closed time. The two are equal, and never decrease. FM1 includes the siblings.
 *
 * The sites' clocks differ, so states are compared as of the latest time at which any site
 * has built an entry. Keys whose `reread_at_ms` has passed by then are not compared. The full
 * form has no such field, so the checker computes that time when a site reports the key. */
#pragma once

#include "shard/multi/replication/site_feed.h"
#include "sim/checkers/feed/feed_map.h"
#include "sim/world/world.h"

/* The data that a reader holds for one shard. */
struct multi_feed_copy {
    struct feed_map map;
    struct hmap rereads; /* Maps hash64() of a key to its `reread_at_ms`. */
    bool is_full;        /* The reader reads the full form, and so holds encoded siblings. */
};

struct multi_feed_copy multi_feed_copy_new(struct mem *mem, bool is_full);
/* Replaces the contents of `to` with those of `from`. */
void multi_feed_copy_assign(struct multi_feed_copy *to, const struct multi_feed_copy *from);
/* Applies the JSON array `changes`. */
void multi_feed_copy_apply(struct multi_feed_copy *copy, struct bytes changes);
/* Applies the effects of an entry in the full form. */
void multi_feed_copy_apply_effects(struct multi_feed_copy *copy, struct bytes effects);

/* Records the state of the site that has just built `entry`. This implements
 * server_config.on_multi_feed. */
void multi_feed_check_record_state(void *world, struct shard *site,
                                   const struct site_feed_entry *entry, struct wall_time now);
/* Checks that the reader's `copy` has the keys that the replica showed when it built the feed entry
 * `id` (rule FM1). */
void multi_feed_check_current(struct world *w, const struct multi_feed_copy *copy, struct bytes id);
/* Checks that a GONE, LOST or FUTURE reply to the cursor `id` has a cause (rule FM2). Returns
 * whether the reader must start again from id 0. */
bool multi_feed_check_error(struct world *w, struct group_id group, struct bytes id,
                            struct bytes reply);
/* Returns false unless the feed id `id` includes the writes of every replica. Otherwise checks that
 * `copy` equals the replicas' state (rule FM3). */
bool multi_feed_check_final(struct world *w, struct group_id group,
                            const struct multi_feed_copy *copy, struct bytes id);
