/* SPDX-License-Identifier: Apache-2.0 */
#include "data/error_code.h"

#include <string.h>

#include "base/check.h"

static const struct outcome_row rows[OUTCOME_END] = {
#define OUTCOME(name, code, retry, text)                                                 \
    [OUTCOME_##name] = {code, code " " text, OUTCOME_##retry},
#include "data/error_code.def"
#undef OUTCOME
};

const struct outcome_row *outcome_row(enum outcome o)
{
    check(o > OUTCOME_NONE && o < OUTCOME_END);
    return &rows[o];
}

bool outcome_is_reply(enum outcome o, struct bytes reply)
{
    const char *text = outcome_row(o)->text;
    const size_t len = strlen(text);

    return reply.len > len && reply.at[0] == '-' && memcmp(reply.at + 1, text, len) == 0;
}
