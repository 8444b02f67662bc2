/* SPDX-License-Identifier: Apache-2.0 */
/* Formats a list of names for a sentence: "a", "a and b", or "a, b, ... and 3 more". */
#pragma once

#include "base/buf.h"

enum { NAME_LIST_SHOWN = 10 };

/* A zeroed list is empty. */
struct name_list {
    struct bytes shown[NAME_LIST_SHOWN];
    uint32_t n; /* Also counts the names that are not shown. */
};

/* Adds a name, which must outlive the list. */
static inline void name_list_add(struct name_list *list, struct bytes name)
{
    if (list->n < NAME_LIST_SHOWN) list->shown[list->n] = name;
    list->n++;
}

/* Appends the names to `out`. */
static inline void name_list_append(const struct name_list *list, struct buf *out)
{
    for (uint32_t i = 0; i < list->n && i < NAME_LIST_SHOWN; i++) {
        if (i > 0) buf_putf(out, i + 1 == list->n ? " and " : ", ");
        buf_put(out, list->shown[i].at, list->shown[i].len);
    }
    if (list->n > NAME_LIST_SHOWN) buf_putf(out, " and %u more", list->n - NAME_LIST_SHOWN);
}
