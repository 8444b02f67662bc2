/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/world/world.h"

static inline uint64_t machine_event_key(const struct machine *m)
{
    return (uint64_t)m->index;
}

/* ---- world.c ---- */

uint64_t machine_to_world_ns(const struct machine *m, uint64_t wanted_ns);

/* ---- event_loop.c ---- */

void machine_add_input(struct machine *m, const struct input *input);
struct net_user world_net_user(struct world *w);

/* ---- wal_io.c ---- */

void machine_queue_wal_op(struct machine *m, const struct wal_op *op);
void machine_interrupt_wal_op(struct machine *m);

/* ---- jobs.c ---- */

void machine_queue_job(struct machine *m, struct kv_job *job);
void machine_drop_rollback_jobs(struct machine *m);
void machine_queue_rollback(struct machine *m, const struct server_action *a,
                            const char *name);

/* ---- process.c ---- */

void machine_handle_exit(struct machine *m, int code, const char *why);
