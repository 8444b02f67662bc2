/* SPDX-License-Identifier: Apache-2.0 */
/* The actions of `sennit import`. Each function returns the
 * command's exit code. */
#pragma once

#include "migrate/options.h"

/* Imports an RDB file. */
int import_file_main(const struct import_options *options);
/* Runs options->action for a running server, with one of the functions below. */
int import_server_main(const struct import_options *options);
/* Imports one snapshot and, for IMPORT_FOLLOW, the writes after that snapshot. */
int import_follow_main(const struct import_options *options);
/* Moves the writes from the Redis server to sennit. */
int import_switch_main(const struct import_options *options);
/* Makes the Redis server writable again after a switch. */
int import_rollback_main(const struct import_options *options);
/* Lists the keys that differ between the Redis server and sennit. */
int import_compare_main(const struct import_options *options);
/* Waits while sennit or the source refuses a connection for a temporary reason. The action then
 * reports any error that remains. */
void import_wait_for_servers(const struct import_options *options);
