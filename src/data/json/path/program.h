/* SPDX-License-Identifier: Apache-2.0 */
/* The compiled form of a path: instructions for a stack machine. Only this folder uses them.
 *
 * Every operand is a list of nodes. A value is a list of one node, and the "Nothing" of RFC 9535 is
 * the empty list. A condition is true if its list is not empty. `$.a[?@.b > 1]` compiles to:
 *
 *      ROOT  SEGMENT NAME(a) SEGMENT_END
 *      SEGMENT FILTER  CURRENT SEGMENT NAME(b) SEGMENT_END  LITERAL(1) GREATER  FILTER_END
 *      SEGMENT_END */
#pragma once

#include "data/json/path/path.h"
#include "data/json/text/value.h"

enum json_opcode {
    /* These push an operand. */
    JSON_OP_ROOT,
    JSON_OP_CURRENT, /* The child that the innermost filter is testing. */
    JSON_OP_LITERAL,

    JSON_OP_DESCEND, /* Replaces a list with all containers in and below that list. */
    /* Runs the selectors up to the SEGMENT_END for each node of a list. The nodes that they select
     * replace the list. */
    JSON_OP_SEGMENT,
    JSON_OP_SEGMENT_END,

    /* The selectors. */
    JSON_OP_STEP,
    JSON_OP_SLICE,
    JSON_OP_WILDCARD,
    JSON_OP_FILTER, /* Runs the condition up to the FILTER_END for each child. */
    JSON_OP_FILTER_END,

    /* These jump if the operand decides the result, and otherwise remove the operand. */
    JSON_OP_AND,
    JSON_OP_OR,

    /* These replace one operand. */
    JSON_OP_NOT,
    JSON_OP_NEGATE,
    JSON_OP_LENGTH,
    JSON_OP_COUNT,
    JSON_OP_VALUE,

    /* These replace two operands with a number. */
    JSON_OP_ADD,
    JSON_OP_SUBTRACT,
    JSON_OP_MULTIPLY,
    JSON_OP_DIVIDE,
    JSON_OP_REMAINDER,

    /* These replace two operands with a condition. */
    JSON_OP_EQUAL,
    JSON_OP_LESS,
    JSON_OP_LESS_EQUAL,
    JSON_OP_GREATER,
    JSON_OP_GREATER_EQUAL,
    JSON_OP_MATCH,
    JSON_OP_SEARCH,
    JSON_OP_REGEX,
    JSON_OP_IN,
    JSON_OP_SUBSET_OF,
    JSON_OP_ANY_OF,
    JSON_OP_SIZE,
    JSON_OP_EMPTY,
};

struct json_slice {
    int64_t start, end, step;
    bool has_start, has_end;
};

/* A constant of a filter. */
struct json_literal {
    struct buf text; /* The constant as JSON text. */
    struct json_value value;
};

struct json_instruction {
    enum json_opcode opcode;
    union {
        /* For SEGMENT, FILTER, AND and OR, the instruction after the part that they control. */
        size_t target;
        struct json_step step;
        struct json_slice slice;
        struct json_literal *literal;
    };
};

struct json_program {
    struct buf instructions;
};

/* Compiles the segments of a path into `path->program`. `in` starts after the "$". A legacy path
 * such as `a.b` has no dot before its first name, which `omits_dot` says. Returns NULL, or a
 * description of the problem at the cursor. */
const char *json_program_compile(struct json_path *path, struct cursor *in, bool omits_dot);
void json_program_free(struct json_program *program);
/* Runs a program. The arguments and the result are those of json_path_find(), and `matches` holds
 * the location of the root. */
bool json_program_run(const struct json_program *program, struct json_source *source,
                      uint64_t *work, struct json_matches *matches, struct json_error *error);

/* ---- single steps, which static paths and programs share (step.c) ---- */

/* Reads the name after a dot. Returns false if there is none. */
bool json_read_bare_name(struct cursor *in, struct bytes *name);
/* Returns whether the cursor is at a quote, a minus sign or a digit. */
bool json_is_at_step(const struct cursor *in);
/* Reads a quoted name or an index. Returns NULL, or a description of the problem. */
const char *json_read_step(struct cursor *in, struct buf *unescaped, struct json_step *step);
/* Finds the child of `parent` that a step selects, and fills `*child` except for its parent. */
bool json_follow_step(struct json_source *source, const struct json_location *parent,
                      const struct json_step *step, struct json_location *child);
