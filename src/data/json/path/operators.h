/* SPDX-License-Identifier: Apache-2.0 */
/* The operators and functions of filters, on single values. */
#pragma once

#include "data/json/compare.h"
#include "data/json/path/program.h"
#include "data/json/path/regex.h"

struct json_operand {
    struct json_source *source;
    const struct json_node *node; /* NULL stands for "Nothing": a path without a match. */
};

struct json_operator_context {
    struct json_comparison comparison; /* Its `work` is the work of the whole path. */
    struct json_regex_cache *regexes;  /* NULL until a pattern is used. The caller frees it. */
};

/* Applies one of the operations from JSON_OP_EQUAL to JSON_OP_EMPTY. */
bool json_operator_test(struct json_operator_context *context, enum json_opcode opcode,
                        struct json_operand a, struct json_operand b);
/* Applies one of the operations from JSON_OP_ADD to JSON_OP_REMAINDER. Returns false if the result
 * is Nothing, because an operand is not a number or the result is not finite. */
bool json_operator_calculate(enum json_opcode opcode, const struct json_node *a,
                             const struct json_node *b, struct json_node *result);
/* Finds the number of characters or children of a value. Returns false for other values. */
bool json_operator_length(struct json_operator_context *context, struct json_operand value,
                          struct json_node *result);
