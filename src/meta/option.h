/* SPDX-License-Identifier: Apache-2.0 */
/* The table of keyspace options (option.def), and the functions that read, parse and print
 * the value of one option. policy.h works on all options of a keyspace together. */
#pragma once

#include "meta/policy.h"

enum policy_option_id {
#define OPTION(id, ...) OPTION_##id,
#include "meta/option.def"
#undef OPTION
    OPTION_END,
};

enum policy_option_kind {
    OPTION_IS_KEYWORD,      /* One of `keywords`. The field holds the index. */
    OPTION_IS_NUMBER,       /* An integer from `min` to `max`. */
    OPTION_IS_MILLISECONDS, /* A duration from `min` to `max` milliseconds. */
    OPTION_IS_SIZE,         /* A number of bytes, such as 64mb. */
    /* Each of the remaining kinds belongs to one option. */
    OPTION_IS_ACK,
    OPTION_IS_REGIONS,
    OPTION_IS_SURVIVE,
    OPTION_IS_SCRIPT,
};

enum policy_option_flags {
    OPTION_SHOWN_IF_SET = 1 << 0,      /* Printed only if policy_option_is_set(). */
    OPTION_KEPT_ACROSS_MODES = 1 << 1, /* A change of MODE does not reset the option. */
    /* Changing the option changes each shard's desired Raft configuration. */
    OPTION_RECONFIGURES = 1 << 2,
    OPTION_IMPLIED_BY_REGIONS = 1 << 3, /* REGIONS, if given, determines the value. */
    OPTION_NOT_IN_BACKUP = 1 << 4,      /* The manifest of a backup omits the option. */
    OPTION_NOT_MIRRORED = 1 << 5,       /* `sennit mirror` does not copy the option. */
};

enum { OPTION_KEYWORDS_MAX = 12 };

struct policy_option {
    const char *name;      /* In upper case, as in commands and errors. */
    const char *info_name; /* The field of KEYSPACE INFO. */
    size_t offset, size;   /* The field of struct policy. */
    enum policy_option_kind kind;
    unsigned flags;
    uint8_t modes; /* Bit (1 << mode) is set if that mode accepts the option. */
    /* For a mode that does not accept the option: the end of the error "<name> requires ...". */
    const char *modes_text;
    uint64_t initial; /* The default value. */
    int64_t min, max;
    /* The names of the values, indexed by value. Unused values have NULL. */
    const char *keywords[OPTION_KEYWORDS_MAX];
    const char *const *aliases; /* If not NULL, a second name for each keyword. */
    /* The feature level that a cluster needs before the option is set, and the error below
     * that level. */
    uint32_t feature_level;
    const char *feature_error;
    /* The position in `sennit keyspace list`, counting from 0. Column 0 is the keyspace's
     * name, so 0 means that the option is not listed. */
    uint8_t list_column;
    const char *help; /* The description in the manual, as Markdown. */
};

extern const struct policy_option policy_options[OPTION_END];

/* Returns the option's field as a number. For REGIONS and SCRIPT, that is the length. */
uint64_t policy_option_get(const struct policy *p, enum policy_option_id id);
/* Sets the option's field, without validation. */
void policy_option_set(struct policy *p, enum policy_option_id id, uint64_t value);
/* Returns whether the option has a value other than its `initial` one. */
bool policy_option_is_set(const struct policy *p, enum policy_option_id id);
/* Returns whether KEYSPACE INFO and policy_print() include the option. */
bool policy_option_is_shown(const struct policy *p, enum policy_option_id id);
/* Returns the keyword for the option's value, or NULL if the value is not a keyword. */
const char *policy_option_keyword(const struct policy *p, enum policy_option_id id);
/* Parses the option's value into `p`. On failure, writes the error to `error_text`. */
MUST_USE bool policy_option_parse(struct policy *p, enum policy_option_id id, struct bytes value,
                                  struct buf *error_text);
