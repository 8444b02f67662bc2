/* SPDX-License-Identifier: Apache-2.0 */
/* Asks a server for the warnings of a command, and prints them. See warnings.h. */
#include "cli/warnings.h"

#include <string.h>

#include "base/check.h"
#include "cli/link.h"

bool warnings_print(struct client *c, int n, const char *const *args)
{
    const char *dry_run[LINK_WORDS_MAX + 1];
    const struct value *reply;

    check(n <= LINK_WORDS_MAX);
    memcpy(dry_run, args, (size_t)n * sizeof *args);
    dry_run[n] = "DRYRUN";
    if (!client_call(c, n + 1, dry_run, &reply) || reply->kind != VALUE_ARRAY) return false;
    for (uint32_t i = 0; i < reply->n; i++) {
        const struct bytes text = value_text(value_at(reply, i));
        problem("warning: %.*s", (int)text.len, (const char *)text.at);
    }
    return reply->n > 0;
}

bool warnings_confirm(bool has_warned, bool yes)
{
    return !has_warned || confirm(yes, "The command has the side effects above.");
}
