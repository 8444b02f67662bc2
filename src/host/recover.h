/* SPDX-License-Identifier: Apache-2.0 */
/* The host side of `sennit recover`, which runs a server core on the data directory of a
 * stopped server, without a network or an event loop. The recovery itself is in
 * src/server/recover.c. */
#pragma once

/* Turns the data directory at `data_path` into a cluster of one server if `should_apply` is set.
 * Otherwise only prints what the directory holds. Prints errors to stderr and returns the exit
 * code. */
int recover_run(const char *data_path, bool should_apply);
