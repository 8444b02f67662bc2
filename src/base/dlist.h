/* SPDX-License-Identifier: Apache-2.0 */
/* An intrusive doubly linked list: each member embeds a struct dlist_link. A zeroed list is empty,
 * and a zeroed link is in no list. A link that is passed to the functions below must be in the
 * given list or in no list.
 *
 *     dlist_append(&queue, &job->link);
 *     struct job *oldest = CONTAINER_OF(queue.first, struct job, link); */
#pragma once

#include <stddef.h>

/* Returns the struct of type `type_` whose member `field_` is at address `at_`. */
#define CONTAINER_OF(at_, type_, field_)                                                           \
    ((type_ *)(void *)((char *)(at_) - offsetof(type_, field_)))

struct dlist_link {
    struct dlist_link *next, *prev;
};

struct dlist {
    struct dlist_link *first, *last;
};

/* Returns whether `link` is in `list`. The link must not be in a different list. */
static inline bool dlist_contains(const struct dlist *list, const struct dlist_link *link)
{
    return link->prev != NULL || list->first == link;
}

/* Appends `link` to `list`. A link that is already in the list keeps its position. */
static inline void dlist_append(struct dlist *list, struct dlist_link *link)
{
    if (dlist_contains(list, link)) return;
    link->prev = list->last;
    *(list->last != NULL ? &list->last->next : &list->first) = link;
    list->last = link;
}

/* Removes `link` from `list`. Does nothing if the link is in no list. */
static inline void dlist_remove(struct dlist *list, struct dlist_link *link)
{
    if (!dlist_contains(list, link)) return;
    *(link->prev != NULL ? &link->prev->next : &list->first) = link->next;
    *(link->next != NULL ? &link->next->prev : &list->last) = link->prev;
    *link = (struct dlist_link){NULL, NULL};
}
