/* SPDX-License-Identifier: Apache-2.0 */
/* chain - a doubly linked list whose links are embedded in its members.  Zeroed, a chain is empty
 * and a link is in none.
 *
 *     chain_add(&queue, &job->link);
 *     struct job *oldest = OWNER_OF(queue.first, struct job, link);
 */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#define OWNER_OF(at_, type_, field_)                                                     \
    ((type_ *)(void *)((char *)(at_)-offsetof(type_, field_)))

struct chain_link {
    struct chain_link *next, *before;
};

struct chain {
    struct chain_link *first, *last;
};

/* The link is in this chain or in none, here and below. */
static inline bool chain_has(const struct chain *c, const struct chain_link *link)
{
    return link->before != NULL || c->first == link;
}

/* At the end; a member keeps its place. */
static inline void chain_add(struct chain *c, struct chain_link *link)
{
    if (chain_has(c, link)) return;
    link->before = c->last;
    *(c->last != NULL ? &c->last->next : &c->first) = link;
    c->last = link;
}

static inline void chain_remove(struct chain *c, struct chain_link *link)
{
    if (!chain_has(c, link)) return;
    *(link->before != NULL ? &link->before->next : &c->first) = link->next;
    *(link->next != NULL ? &link->next->before : &c->last) = link->before;
    *link = (struct chain_link){NULL, NULL};
}
