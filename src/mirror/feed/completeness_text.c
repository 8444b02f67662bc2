/* SPDX-License-Identifier: Apache-2.0 */
/* Implements completeness_text.h. */
#include "mirror/feed/completeness_text.h"

#include <stdio.h>

#include "libclient/report.h"

static const char *describe(const struct completeness *c, const char *before, const char *after,
                            char out[EXCEPTION_TEXT_SIZE])
{
    char time[TIMESTAMP_TEXT_MAX];

    out[0] = 0;
    if (completeness_has_exception(c))
        snprintf(out, EXCEPTION_TEXT_SIZE, "%swrites at %s%s%s%s", before,
                 strcmp(c->servers, COMPLETENESS_ANY_SERVER) == 0 ? "any server" : c->servers,
                 c->except_ms != 0 ? " after " : "",
                 c->except_ms != 0 ? timestamp_format(c->except_ms, time) : "", after);
    return out;
}

const char *describe_exception(const struct completeness *c, char out[EXCEPTION_TEXT_SIZE])
{
    return describe(c, "", "", out);
}

void warn_about_backup_exception(const struct completeness *c)
{
    char text[EXCEPTION_TEXT_SIZE];

    if (completeness_has_exception(c))
        print_problem("warning: in MODE multi, the backup may lack %s",
                      describe_exception(c, text));
}

const char *describe_exception_suffix(const struct completeness *c, char out[EXCEPTION_TEXT_SIZE])
{
    return describe(c, " (except for ", ")", out);
}
