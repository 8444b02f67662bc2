/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the comparisons of RFC 9535 and the operators that RedisJSON adds. */
#include "data/json/path/operators.h"

#include <math.h>
#include <stdckdint.h>

#include "base/minmax.h"

enum { STRING_BYTES_PER_WORK = 64 };

static bool has_kind(struct json_operand operand, enum json_kind kind)
{
    return operand.node != NULL && operand.node->kind == kind;
}

static bool is_equal(struct json_operator_context *context, struct json_operand a,
                     struct json_operand b)
{
    if (a.node == NULL || b.node == NULL) return a.node == b.node;
    return json_equal(&context->comparison, a.source, a.node, b.source, b.node);
}

static bool is_less(struct json_operator_context *context, struct json_operand a,
                    struct json_operand b)
{
    if (has_kind(a, JSON_STRING) && has_kind(b, JSON_STRING)) {
        context->comparison.work += min_u64(a.node->string.len, b.node->string.len) /
                                    STRING_BYTES_PER_WORK;
        return bytes_compare(a.node->string, b.node->string) < 0;
    }
    return a.node != NULL && b.node != NULL && json_is_number(a.node) && json_is_number(b.node) &&
           json_compare_numbers(a.node, b.node) < 0;
}

static bool matches_pattern(struct json_operator_context *context, enum json_regex_kind kind,
                            struct json_operand text, struct json_operand pattern)
{
    if (!has_kind(text, JSON_STRING) || !has_kind(pattern, JSON_STRING)) return false;
    if (context->regexes == NULL) context->regexes = json_regex_cache_new(context->comparison.mem);
    return json_regex_matches(context->regexes, kind, pattern.node->string, text.node->string,
                              &context->comparison.work);
}

static bool has_work_left(struct json_operator_context *context)
{
    return ++context->comparison.work <= JSON_PATH_WORK_MAX;
}

static bool is_element_of(struct json_operator_context *context, struct json_operand value,
                          struct json_operand array)
{
    struct json_node element;

    if (value.node == NULL || !has_kind(array, JSON_ARRAY)) return false;
    const uint64_t length = array.source->ops->length(array.source, array.node);
    for (uint64_t i = 0; i < length && has_work_left(context); i++) {
        array.source->ops->elements(array.source, array.node, i, 1, &element);
        if (is_equal(context, value, (struct json_operand){array.source, &element})) return true;
    }
    return false;
}

/* Returns whether the array `a` has an element for which is_element_of(b) returns `wanted`. */
static bool has_element(struct json_operator_context *context, struct json_operand a,
                        struct json_operand b, bool wanted)
{
    const uint64_t length = a.source->ops->length(a.source, a.node);
    struct json_node element;

    for (uint64_t i = 0; i < length && has_work_left(context); i++) {
        a.source->ops->elements(a.source, a.node, i, 1, &element);
        if (is_element_of(context, (struct json_operand){a.source, &element}, b) == wanted)
            return true;
    }
    return false;
}

bool json_operator_length(struct json_operator_context *context, struct json_operand value,
                          struct json_node *result)
{
    *result = (struct json_node){.kind = JSON_INTEGER};
    if (has_kind(value, JSON_STRING)) {
        const struct bytes text = value.node->string;
        for (size_t i = 0; i < text.len; i++)
            result->integer += (text.at[i] & 0xc0) != 0x80;
        context->comparison.work += text.len / STRING_BYTES_PER_WORK;
        return true;
    }
    if (value.node == NULL || !json_is_container(value.node)) return false;
    result->integer = (int64_t)value.source->ops->length(value.source, value.node);
    return true;
}

/* Applies one of the operators that RedisJSON defines for arrays and sizes. */
static bool test_collection(struct json_operator_context *context, enum json_opcode opcode,
                            struct json_operand a, struct json_operand b)
{
    const bool are_arrays = has_kind(a, JSON_ARRAY) && has_kind(b, JSON_ARRAY);
    struct json_node length;

    if (opcode == JSON_OP_IN) return is_element_of(context, a, b);
    if (opcode == JSON_OP_SUBSET_OF) return are_arrays && !has_element(context, a, b, false);
    if (opcode == JSON_OP_ANY_OF) return are_arrays && has_element(context, a, b, true);
    if (!json_operator_length(context, a, &length)) return false;
    if (opcode == JSON_OP_SIZE) return is_equal(context, (struct json_operand){NULL, &length}, b);
    check(opcode == JSON_OP_EMPTY);
    return has_kind(b, length.integer == 0 ? JSON_TRUE : JSON_FALSE);
}

bool json_operator_test(struct json_operator_context *context, enum json_opcode opcode,
                        struct json_operand a, struct json_operand b)
{
    if (opcode == JSON_OP_EQUAL) return is_equal(context, a, b);
    if (opcode == JSON_OP_LESS) return is_less(context, a, b);
    if (opcode == JSON_OP_LESS_EQUAL) return is_less(context, a, b) || is_equal(context, a, b);
    if (opcode == JSON_OP_GREATER) return is_less(context, b, a);
    if (opcode == JSON_OP_GREATER_EQUAL) return is_less(context, b, a) || is_equal(context, a, b);
    if (opcode == JSON_OP_MATCH) return matches_pattern(context, JSON_REGEX_MATCH, a, b);
    if (opcode == JSON_OP_SEARCH) return matches_pattern(context, JSON_REGEX_SEARCH, a, b);
    if (opcode == JSON_OP_REGEX) return matches_pattern(context, JSON_REGEX_REDIS, a, b);
    return test_collection(context, opcode, a, b);
}

/* Returns false if the result needs a double. */
static bool calculate_integers(enum json_opcode opcode, int64_t a, int64_t b, int64_t *result)
{
    if (opcode == JSON_OP_ADD) return !ckd_add(result, a, b);
    if (opcode == JSON_OP_SUBTRACT) return !ckd_sub(result, a, b);
    if (opcode == JSON_OP_MULTIPLY) return !ckd_mul(result, a, b);
    if (opcode == JSON_OP_DIVIDE || b == 0 || b == -1) return false;
    *result = a % b;
    return true;
}

bool json_operator_calculate(enum json_opcode opcode, const struct json_node *a,
                             const struct json_node *b, struct json_node *result)
{
    if (a == NULL || b == NULL || !json_is_number(a) || !json_is_number(b)) return false;
    *result = (struct json_node){.kind = JSON_INTEGER};
    if (a->kind == JSON_INTEGER && b->kind == JSON_INTEGER &&
        calculate_integers(opcode, a->integer, b->integer, &result->integer))
        return true;

    const double x = json_number_as_double(a), y = json_number_as_double(b);
    result->kind = JSON_DOUBLE;
    result->real = opcode == JSON_OP_ADD        ? x + y
                   : opcode == JSON_OP_SUBTRACT ? x - y
                   : opcode == JSON_OP_MULTIPLY ? x * y
                   : opcode == JSON_OP_DIVIDE   ? x / y
                                                : fmod(x, y);
    return isfinite(result->real);
}
