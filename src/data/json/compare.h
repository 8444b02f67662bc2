/* SPDX-License-Identifier: Apache-2.0 */
/* Compares JSON values, which may belong to different sources. */
#pragma once

#include "data/json/source.h"

/* Compares two numbers of any kinds exactly. Returns a negative number, 0 or a positive number. */
int json_compare_numbers(const struct json_node *a, const struct json_node *b);

enum json_equality {
    JSON_SAME_VALUE, /* 1 equals 1.0, as in JSONPath filters. */
    JSON_SAME_KIND,  /* An integer never equals a double, as in JSON.ARRINDEX. */
};

struct json_comparison {
    enum json_equality equality;
    struct mem *mem;
    uint64_t work; /* Each comparison adds its cost: about one for each node that it reads. */
};

/* Returns whether two values are equal. The order of an object's members does not matter. */
bool json_equal(struct json_comparison *comparison, struct json_source *source_a,
                const struct json_node *a, struct json_source *source_b, const struct json_node *b);
