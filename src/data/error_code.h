/* SPDX-License-Identifier: Apache-2.0 */
/* outcome - the table of answers that say no (error_code.def), for code and docs. */
#pragma once

#include "base/bytes.h"

enum error_code {
    ERROR_NONE = 0,
#define ERROR_CODE(name, code, retry, text) ERROR_##name,
#include "data/error_code.def"
#undef ERROR_CODE
    ERROR_END,
};

enum error_retry { ERROR_safe, ERROR_unsafe, ERROR_uncertain };

struct error_row {
    const char *code;
    const char *text; /* code and text in one, as an error reply bears them */
    enum error_retry retry;
};

const struct error_row *error_row(enum error_code o);
/* Whether a reply, perhaps another server's, is this one. */
bool error_is_reply(enum error_code o, struct bytes reply);
