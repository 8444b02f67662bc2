/* SPDX-License-Identifier: Apache-2.0 */
/* outcome - the table of answers that say no (error_code.def), for code and docs. */
#pragma once

#include "base/bytes.h"

enum outcome {
    OUTCOME_NONE = 0,
#define OUTCOME(name, code, retry, text) OUTCOME_##name,
#include "data/error_code.def"
#undef OUTCOME
    OUTCOME_END,
};

enum outcome_retry { OUTCOME_safe, OUTCOME_unsafe, OUTCOME_uncertain };

struct outcome_row {
    const char *code;
    const char *text; /* code and text in one, as an error reply bears them */
    enum outcome_retry retry;
};

const struct outcome_row *outcome_row(enum outcome o);
/* Whether a reply, perhaps another server's, is this one. */
bool outcome_is_reply(enum outcome o, struct bytes reply);
