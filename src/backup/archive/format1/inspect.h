/* SPDX-License-Identifier: Apache-2.0 */
/* Lists and verifies a generation of format 1. */
#pragma once

#include "backup/archive/spans.h"

/* Sets *cluster, and adds the generation's spans to `spans`. With `verifies`, first reads and
 * checks all files. Prints an error and returns false on failure. */
MUST_USE bool format1_inspect(const char *path, bool verifies, uint64_t *cluster,
                              struct span_list *spans);
