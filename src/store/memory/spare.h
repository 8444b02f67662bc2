/* SPDX-License-Identifier: Apache-2.0 */
/* spare - the places of dead nodes, for new ones of the same size.  So values that are written again and
 * again take no more room, and nothing has to be moved together for it.
 *
 *     spares_put(&spares, dead);        while a checkpoint may still read it
 *     spares_release(&spares);          nobody reads any of them
 *     node = spares_take(&spares, size);
 *
 * Limits   SPARES_MAX of a kind of sizes; a place that is not noted is found when its arena is tidied
 * Owner    nodes stay their arena's: spares_forget() before any of it goes
 */
#pragma once

#include "store/memory/node.h"

enum { SPARE_KINDS = 16, SPARES_MAX = 1 << 20 };

struct spares {
    struct mem *mem;
    struct spares_of {
        struct node **at; /* those that can be taken first */
        uint32_t n, free, cap;
    } * of; /* SPARE_KINDS; NULL: there are none */
};

void spares_put(struct spares *s, struct node *dead);
void spares_release(struct spares *s);
struct node *spares_take(struct spares *s, size_t size); /* NULL: there is none */
void spares_forget(struct spares *s);
