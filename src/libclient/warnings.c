/* SPDX-License-Identifier: Apache-2.0 */
/* Requests the warnings of a command from a server, and prints them. See warnings.h. */
#include "libclient/warnings.h"

#include <string.h>

#include "base/check.h"
#include "libclient/cluster_link.h"
#include "libclient/report.h"

bool print_dry_run_warnings(struct resp_client *c, int n, const char *const *args)
{
    const char *dry_run[LINK_ARGS_MAX + 1];
    const struct resp_value *reply;

    check(n <= LINK_ARGS_MAX);
    memcpy(dry_run, args, (size_t)n * sizeof *args);
    dry_run[n] = "DRYRUN";
    if (!resp_client_call(c, n + 1, dry_run, &reply) || reply->kind != VALUE_ARRAY) return false;
    FOR_ELEMENTS (element, reply) {
        const struct bytes text = value_text(element);
        print_problem("warning: %.*s", BYTES_ARGS(text));
    }
    return reply->n > 0;
}

bool confirm_if_warned(bool has_warned, bool yes)
{
    return !has_warned || confirm_action(yes, "The command has the side effects above.");
}
