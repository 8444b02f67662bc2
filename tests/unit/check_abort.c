/* SPDX-License-Identifier: Apache-2.0 */
/* Defines check_failed() for unit tests and fuzz targets: a failed check() prints its
 * location and aborts. */
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"

[[noreturn]] void check_failed(const char *what, const char *file, int line)
{
    fprintf(stderr, "%s:%d: check failed: %s\n", file, line, what);
    abort();
}
