/* SPDX-License-Identifier: Apache-2.0 */
/* Shows the side effects of an administrative command before the command is sent. The server
 * finds them (controller/reconcile/warnings.h). */
#pragma once

#include "libclient/resp_client.h"

/* Sends a KEYSPACE or SERVER command with DRYRUN, and prints each warning to stderr. Returns
 * whether there was a warning. An error reply is ignored, because older servers refuse DRYRUN. The
 * real command will report any actual error. */
bool print_dry_run_warnings(struct resp_client *c, int n, const char *const *args);
/* Works like confirm_action(), but asks only if `has_warned` is set. */
MUST_USE bool confirm_if_warned(bool has_warned, bool yes);
