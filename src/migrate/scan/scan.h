/* SPDX-License-Identifier: Apache-2.0 */
/* The import from a server that forbids PSYNC, as managed services do.
 * docs/internals/scan-import.md describes the method. */
#pragma once

#include "migrate/options.h"

struct switch_session;

/* Imports the server's keys once or, for IMPORT_FOLLOW, until the switch. Returns the command's
 * exit code. */
int scan_import_main(const struct import_options *options);
/* Implements --switch for a source that scan_import_main() follows. Prints the result or the
 * error, and returns whether sennit accepts writes. */
MUST_USE bool scan_switch(struct switch_session *s);
