/* SPDX-License-Identifier: Apache-2.0 */
/* Charges virtual time for the work of a server, in plans that set `work_us`. In other
 * plans an event loop iteration takes no time.
 *
 * The simulator runs a part of an iteration instantly, and then counts the effects that
 * the server has produced or applied. The process is "busy" for their cost: it reads no
 * input, and its output waits. Meanwhile this file does the job of the host's busy thread
 * (host/net/busy_thread.h). */
#pragma once

#include "sim/world/world.h"

/* Makes the machine's process busy for the simulated duration of its work since the last call.
 * Returns whether there was such work. An event loop iteration is scheduled for the end of that
 * time. */
bool work_charge_time(struct machine *m);
/* Returns whether the machine's process is busy. */
bool work_is_busy(const struct machine *m);
/* Reports the current time to the server, and how long the server was busy before. */
void work_update_server_time(struct machine *m);

/* Performs a SERVER_BUSY_NOTICE action. */
void work_add_busy_notice(struct machine *m, struct conn_id conn, struct bytes notice);
/* Performs a SERVER_KEEPALIVE action, in every plan. */
void work_set_keepalive(struct machine *m, struct conn_id conn, struct bytes frame);
/* Records whether the last send on the connection ended with a whole frame. */
void work_record_send(struct machine *m, struct conn_id conn, bool is_frame_complete);
/* Frees the busy notices and keepalives of a process that has ended. */
void work_free_busy_notices(struct world *w, struct process *proc);
