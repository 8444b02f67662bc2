/* SPDX-License-Identifier: Apache-2.0 */
/* Searches the trees of large collections ahead of the commands that need them.
 *
 * A search in a large tree misses the CPU cache twice on each of the lowest two levels:
 * for the page's hash index entry, and for the page. Each miss depends on the previous one.
 * The searches of different commands are independent, so their misses can overlap.
 *
 * A "probe" is a search that pauses before such a page. It prefetches the page and waits in
 * a queue while other probes run. A finished probe leaves its pages in the CPU cache and
 * its positions in struct tree_search_cache. Probes never affect the result of a command.
 *
 *      page_probe_by_name(s, &tree, field, false);  for each upcoming command
 *      page_probes_finish(s);                       before the store changes */
#pragma once

#include "store/store_state.h"

struct probed_tree {
    struct tree_id id;
    struct bytes root;
};

/* Starts a search for a hash field or member by `name`, which must stay valid until
 * page_probes_finish(). With `then_score`, the probe also finds the member in the sorted set's
 * index by score. */
void page_probe_by_name(struct store *s, const struct probed_tree *tree, struct bytes name,
                        bool then_score);
/* Starts a search in a sorted set's index by score. */
void page_probe_by_score(struct store *s, const struct probed_tree *tree, double score,
                         struct bytes member);
/* Continues all started probes (prefetch searches) until each has reached its leaf page. */
void page_probes_finish(struct store *s);
void page_probes_free(struct store *s);
