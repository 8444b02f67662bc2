/* SPDX-License-Identifier: Apache-2.0 */
/* A chain is an intrusive doubly linked list: each member embeds a struct chain_link. A
 * zeroed chain is empty, and a zeroed link is in no chain. A link that is passed to the
 * functions below must be in the given chain or in no chain.
 *
 *      chain_add(&queue, &job->link);
 *      struct job *oldest = OWNER_OF(queue.first, struct job, link); */
#pragma once

#include <stdbool.h>
#include <stddef.h>

/* Returns the struct of type `type_` whose member `field_` is at address `at_`. */
#define OWNER_OF(at_, type_, field_) ((type_ *)(void *)((char *)(at_)-offsetof(type_, field_)))

struct chain_link {
    struct chain_link *next, *before;
};

struct chain {
    struct chain_link *first, *last;
};

/* Returns whether `link` is in the linked list `c`. The link must not be in a different
 * list. */
static inline bool chain_has(const struct chain *c, const struct chain_link *link)
{
    return link->before != NULL || c->first == link;
}

/* Appends `link` to the linked list `c`. A link that is already in the list keeps its
 * position. */
static inline void chain_add(struct chain *c, struct chain_link *link)
{
    if (chain_has(c, link)) return;
    link->before = c->last;
    *(c->last != NULL ? &c->last->next : &c->first) = link;
    c->last = link;
}

/* Removes `link` from the linked list `c`. Does nothing if the link is in no list. */
static inline void chain_remove(struct chain *c, struct chain_link *link)
{
    if (!chain_has(c, link)) return;
    *(link->before != NULL ? &link->before->next : &c->first) = link->next;
    *(link->next != NULL ? &link->next->before : &c->last) = link->before;
    *link = (struct chain_link){NULL, NULL};
}
