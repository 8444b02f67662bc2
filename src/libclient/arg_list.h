/* SPDX-License-Identifier: Apache-2.0 */
/* A list of names from the command line, such as the values of --keyspace. */
#pragma once

#include "base/bytes.h"
#include <string.h>

enum { CLI_ARGS_MAX = 64 };

/* A list of command-line arguments. The strings are borrowed from argv. */
struct arg_list {
    const char *items[CLI_ARGS_MAX];
    int n;
};

/* Returns whether the list contains `arg`. */
static inline bool arg_list_contains(const struct arg_list *list, const char *arg)
{
    for (int i = 0; i < list->n; i++)
        if (strcmp(list->items[i], arg) == 0) return true;
    return false;
}

/* Returns whether the list is empty, which selects everything, or contains `name`. */
static inline bool arg_list_selects(const struct arg_list *list, struct bytes name)
{
    for (int i = 0; i < list->n; i++)
        if (bytes_equal_str(name, list->items[i])) return true;
    return list->n == 0;
}
