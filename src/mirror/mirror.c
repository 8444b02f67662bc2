/* SPDX-License-Identifier: Apache-2.0 */
/* The helpers that all parts of `sennit mirror` share. See mirror.h. */
#include "mirror/mirror.h"

#include <stdarg.h>
#include <stdio.h>

void mirror_print(const char *keyspace, const char *format, ...)
{
    char text[LINK_ERROR_MAX];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    printf("%s: %s\n", keyspace, text);
    fflush(stdout);
}

bool mirror_reply_is_error(const struct resp_value *reply, enum error_code code)
{
    return reply->kind == VALUE_ERROR && bytes_equal_str(reply->text, error_by_code(code)->text);
}

bool mirror_has_target_changed(const struct resp_value *reply)
{
    return mirror_reply_is_error(reply, ERROR_NOT_MIRROR) || has_error_code(reply, "NOKEYSPACE") ||
           mirror_reply_is_error(reply, ERROR_CURSOR_NAME) ||
           mirror_reply_is_error(reply, ERROR_POSITION_MOVED);
}
