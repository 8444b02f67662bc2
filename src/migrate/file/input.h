/* SPDX-License-Identifier: Apache-2.0 */
/* Opens the FILE of `sennit import`. If the input is not an RDB file but something that is
 * easily mistaken for one, the error says how to get the data into sennit. */
#pragma once

#include "base/bytes.h"

/* Returns a descriptor of a regular file with the contents of `path`, where "-" is the
 * standard input. A pipe or gzip data is first copied to an unnamed file in `spool_dir`, because
 * the import reads its input several times. `name` is used in messages. Returns -1 after
 * printing an error. */
MUST_USE int import_open_input(const char *path, const char *name, const char *spool_dir);

/* How to import an append-only file. */
#define ADVICE_AOF                                                                                 \
    "start Redis on these files, and then use `sennit import --from HOST:PORT`, or "               \
    "import the dump.rdb that SAVE writes"
