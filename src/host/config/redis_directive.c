/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the table of Redis directives. See redis_directive.h. */
#include "host/config/redis_directive.h"

#include <strings.h>

static const struct redis_directive directives[] = {
#define COPIED(list, name, u)                                                                      \
    {DIRECTIVE_COPIED,     list, "set `" name "`", "set `" name "`", .setting = (name),            \
     .unit = DIRECTIVE_##u},
#define DERIVED(list, how) {DIRECTIVE_DERIVED, list, .text = (how), .advice = (how)},
#define COMMAND(list, how) {DIRECTIVE_COMMAND, list, how, .advice = "remove it; " how},
#define UNNECESSARY(list, why) {DIRECTIVE_UNNECESSARY, list, why, .advice = "remove it; " why},
#define UNSUPPORTED(list, value, how)                                                              \
    {DIRECTIVE_UNSUPPORTED, list, how, "remove it; " how, .harmless_value = (value)},
#include "host/config/redis_directive.def"
};

const struct redis_directive *redis_directive_at(size_t i)
{
    return i < sizeof directives / sizeof *directives ? &directives[i] : NULL;
}

const struct redis_directive *redis_directive_find(struct bytes name)
{
    for (size_t i = 0; redis_directive_at(i) != NULL; i++) {
        for (const char *at = directives[i].names; *at != 0;) {
            const size_t len = strcspn(at, " ");
            if (len == name.len && strncasecmp(at, (const char *)name.at, len) == 0)
                return &directives[i];
            at += len + (at[len] == ' ');
        }
    }
    return NULL;
}
