/* SPDX-License-Identifier: Apache-2.0 */
/* Shows the side effects of an administrative command before the command is sent. The server
 * finds them (controller/warnings.h). */
#pragma once

#include "cli/cli.h"

/* Sends a KEYSPACE or SERVER command with DRYRUN, and prints each warning to stderr. Returns
 * whether there was a warning. An error is left for the real command to report, because a
 * server of an older version refuses DRYRUN. */
bool warnings_print(struct client *c, int n, const char *const *args);
/* Works like confirm(), but asks only if `has_warned` is set. */
MUST_USE bool warnings_confirm(bool has_warned, bool yes);
