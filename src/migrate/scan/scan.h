/* SPDX-License-Identifier: Apache-2.0 */
/* The import from a server that forbids PSYNC, as managed services do.
 * docs/internals/scan-import.md describes the method. */
#pragma once

#include "libclient/switchover.h"
#include "migrate/options.h"

struct switch_check;

/* Imports the server's keys once or, for IMPORT_FOLLOW, until the switch. Returns the command's
 * exit code. */
int scan_import_main(const struct import_options *options);
/* Runs a step of --switch for a source that scan_import_main() follows. switch.c runs the steps
 * that do not depend on the method. */
enum switch_result scan_switch_step(struct switch_check *k, enum switch_step step);
