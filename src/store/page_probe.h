/* SPDX-License-Identifier: Apache-2.0 */
/* Searches the trees of large collections ahead of the commands that need them.
 *
 * A search in a large tree misses the CPU cache twice on each of the lowest two levels:
 * for the page's hash index entry, and for the page. Each miss depends on the previous one.
 * The searches of different commands are independent, so their misses can overlap.
 *
 * A "probe" is a search that pauses before such a page. The probes advance in rounds. Each round
 * prefetches the next page of all probes and then searches those pages. A probe for a name starts
 * at the leaf if leaf_directory.h knows that leaf, and visits the interior pages only if the
 * command will change their counts. A finished probe leaves its pages in the CPU cache and its
 * positions in struct tree_search_cache. Probes never affect the result of a command.
 *
 *      if (page_probe_select_tree(s, record) != ITEM_NONE)  for each upcoming command
 *          page_probe_by_name(s, field, PROBE_READS, false);
 *      page_probes_finish(s);                               before the store changes */
#pragma once

#include "store/store_state.h"

/* What the upcoming command does with an element. */
enum probe_purpose {
    PROBE_READS,
    PROBE_PUTS,    /* Adds the element if it is absent. */
    PROBE_REMOVES, /* Removes the element if it exists. */
    PROBE_RESIZES, /* Probably adds or removes the element. */
};

/* Selects the tree of `record` for the following probes. Returns the collection's type if the record
 * is a large hash, set or sorted set, and otherwise ITEM_NONE. */
enum item_type page_probe_select_tree(struct store *s, const struct node *record);
/* Starts a search for a hash field or member by `name`, which must stay valid until
 * page_probes_finish(). With `then_score`, the probe also finds the member in the sorted set's
 * index by score. A write to a CRDT collection gets a second probe, for the element's cell. */
void page_probe_by_name(struct store *s, struct bytes name, enum probe_purpose purpose,
                        bool then_score);
/* Starts a search in a sorted set's index by score. */
void page_probe_by_score(struct store *s, double score, struct bytes member);
/* Continues all started probes until each has ended. */
void page_probes_finish(struct store *s);
void page_probes_free(struct store *s);
