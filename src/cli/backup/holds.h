/* SPDX-License-Identifier: Apache-2.0 */
/* holds - copies of several shards, each of which has all of a transaction over them, or none has any of it.
 *
 *     struct holds h = {0};
 *     if (holds_take(&h, mem, link, shards, n) == HOLDS_TAKEN) ...
 *     link_call(holds_link(&h, i), BACKUP BEGIN of shards[i])       gives the copy that stands
 *     holds_free(&h);
 *
 * All servers are told to hold such transactions back (BACKUP HOLD), and when no shard has an open one,
 * to fix their copies (BACKUP FIX).  That takes two rounds, in which all else goes on.
 */
#pragma once

#include "cli/link.h"

struct holds {
    struct mem *mem;
    struct link *links; /* to each server */
    uint32_t *of;       /* each shard's link */
    uint32_t n_links, n;
    uint64_t told_ms; /* the servers, that their copies are wanted */
    char error[LINK_ERROR_MAX];
};

enum holds_result {
    HOLDS_TAKEN = 1,
    HOLDS_NEEDLESS, /* servers of an older version are there, and so no such transactions */
    HOLDS_FAILED,   /* error says why, and it may be tried again */
};

/* `known` tells of the servers, and stays as it is. */
MUST_USE enum holds_result holds_take(struct holds *h, struct mem *mem,
                                      const struct link *known,
                                      struct manifest_shard *const *shards, uint32_t n);
/* While one server gives its copies the others keep theirs, if they hear so now and then. */
void holds_keep_alive(struct holds *h, const struct link *giving);
struct link *holds_link(struct holds *h, uint32_t i);
void holds_free(struct holds *h);
