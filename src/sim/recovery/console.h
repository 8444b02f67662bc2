/* SPDX-License-Identifier: Apache-2.0 */
/* A client for code that directs a run step by step. A call runs the simulation until the reply
 * arrives, so a timeline event must not make one. */
#pragma once

#include "sim/workloads/sim_conn.h"

struct console {
    struct sim_conn conn;
    struct buf reply;
    uint32_t replies_left;
};

/* Returns a console for a cluster. The console is never freed. */
struct console *console_new(struct world *cluster);
/* Sends inline commands, separated by "\r\n", and returns the last reply, which is valid until the
 * next call. Repeats the commands after a lost connection, and after any error but ERR, DONE and
 * NOKEYSPACE. */
struct bytes console_call(struct console *c, const char *format, ...) PRINTF_LIKE(2, 3);
/* Runs the simulation for this long. */
void console_wait(struct console *c, uint64_t ms);
/* Sends the command `before NAME after` for each keyspace of the cluster. */
void console_call_for_keyspaces(struct console *c, const char *before, const char *after);
