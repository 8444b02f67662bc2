/* SPDX-License-Identifier: Apache-2.0 */
#include "data/error_code.h"

#include <string.h>

#include "base/check.h"

static const struct error_row rows[ERROR_END] = {
#define ERROR_CODE(name, code, retry, text)                                              \
    [ERROR_##name] = {code, code " " text, ERROR_##retry},
#include "data/error_code.def"
#undef ERROR_CODE
};

const struct error_row *error_row(enum error_code o)
{
    check(o > ERROR_NONE && o < ERROR_END);
    return &rows[o];
}

bool error_is_reply(enum error_code o, struct bytes reply)
{
    const char *text = error_row(o)->text;
    const size_t len = strlen(text);

    return reply.len > len && reply.at[0] == '-' && memcmp(reply.at + 1, text, len) == 0;
}
