/* SPDX-License-Identifier: Apache-2.0 */
/* room - what the log or the store lacks to be written (file_error_is_transient()), as clients and the operator
 * are told.  The operator hears it when it begins, when it ends, and when the reason is another. */
#pragma once

#include <stddef.h>

#include "data/error_code.h"

enum { OUT_OF_SPACE_PATH_MAX = 4200 };

struct server;

/* An errno, as it is now; 0: nothing lacks. */
void out_of_space_in_log(struct server *s, int error);
void out_of_space_in_store(struct server *s, int error);
enum error_code out_of_space_error(
    const struct server *s); /* of a write that is refused for it */
/* "DIR/NAME", of a part of the data directory. */
const char *out_of_space_path(const struct server *s, const char *name, char *out,
                              size_t out_bytes);
