/* SPDX-License-Identifier: Apache-2.0 */
/* Implements scan_options.h. */
#include "data/scan_options.h"

#include "base/text.h"

enum error_code scan_options_parse(enum command_id id, const struct bytes *args, uint32_t n_args,
                                   struct scan_options *o)
{
    enum { COUNT_DEFAULT = 10 };
    const bool scans_keys = id == COMMAND_SCAN;

    *o = (struct scan_options){.count = COUNT_DEFAULT};
    for (uint32_t i = scans_keys ? 2 : 3; i < n_args; i++) {
        const struct bytes word = args[i];
        const bool has_value = i + 1 < n_args;
        int64_t count;

        if (has_value && bytes_equal_nocase(word, "match")) {
            o->pattern = args[++i];
            o->has_pattern = !bytes_equal(o->pattern, BYTES_OF("*"));
        } else if (has_value && bytes_equal_nocase(word, "count")) {
            if (!parse_i64(args[++i], &count)) return ERROR_NOT_INT;
            if (count < 1) return ERROR_SYNTAX;
            o->count = (uint64_t)count;
        } else if (scans_keys && has_value && bytes_equal_nocase(word, "type")) {
            o->type = &args[++i];
        } else if (!scans_keys && bytes_equal_nocase(word, "novalues")) {
            if (id != COMMAND_HSCAN) return ERROR_NOVALUES;
            o->names_only = true;
        } else if (!scans_keys && bytes_equal_nocase(word, "noscores")) {
            if (id != COMMAND_ZSCAN) return ERROR_NOSCORES;
            o->names_only = true;
        } else {
            return ERROR_SYNTAX;
        }
    }
    return ERROR_NONE;
}
