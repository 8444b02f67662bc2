/* SPDX-License-Identifier: Apache-2.0 */
/* Applies a batch effect (batch.h) that fills a new, small hash, set or list, by building the root
 * page once. Inserting the elements one by one would rewrite that page for each of them.
 *
 * Both ways give the same bytes. That must remain so, because a replica of an earlier release
 * applies the same effect element by element. */
#pragma once

#include "data/collection/collection.h"

/* Applies the valid batch PUT `e` if `c` has at most one element and the result fits into the root
 * page. Otherwise returns false, with nothing changed. One element may exist because an ordered
 * hash (hash_order.h) cannot start with a batch effect. */
bool batch_build_root(struct collection *c, const struct effect *e);
