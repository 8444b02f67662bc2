/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) and a checker for the rebuild of a replica whose disk stays full
 * (controller/reconcile/full_follower.c). The plan must have one full disk. The first client keeps
 * large values in the shard, and deletes them after the disk has been full for DELETE_AFTER_MS. The
 * other clients increment and read their own counters, which fills the log.
 *
 *    DK4  The server does not remove its replica before the shard has shrunk.
 *    DK5  The server starts to remove its replica within REBUILD_MS of the deletes.
 *    DK6  At the end, each counter has all acknowledged increments. */
#include "controller/controller.h"
#include "route/backpressure/disk_health.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum { LARGE_KEYS = 16, LARGE_BYTES = 4000 };
enum { DELETE_AFTER_MS = 9000, REBUILD_MS = 20000, REBUILD_ROUND_TRIPS = 16 };

struct full_replica_state {
    uint32_t n_written, n_deleted;
    uint64_t stuck_ns;   /* When the full disk stopped the log, or 0. */
    uint64_t deleted_ns; /* When the last delete was acknowledged, or 0. */
    bool is_rebuilt;
    int64_t acknowledged[WORKLOAD_CLIENTS];
    bool is_final_read[WORKLOAD_CLIENTS], is_verified[WORKLOAD_CLIENTS];
};

static bool is_time_to_delete(const struct workload_run *run)
{
    const struct full_replica_state *state = run->state;

    return state->stuck_ns != 0 &&
           run->world->time.now_ns > state->stuck_ns + DELETE_AFTER_MS * NS_PER_MS;
}

static void check_rebuild(struct workload_run *run, const struct machine *m)
{
    struct world *w = run->world;
    struct full_replica_state *state = run->state;
    const struct server *server = m->process->server;
    const struct meta_keyspace *own = meta_keyspace_by_name(&server->meta, BYTES_OF("own"));

    if (m->n_disk_full_faults == 0 || state->is_rebuilt || server->wal_errno == 0 || own == NULL)
        return;
    if (state->stuck_ns == 0 && state->n_written == LARGE_KEYS) state->stuck_ns = w->time.now_ns;
    for (uint32_t i = 0; i < server->n_groups && state->stuck_ns != 0; i++) {
        const struct group_state *gs = server->all_groups[i];
        const struct meta_shard *record = meta_shard(&server->meta, gs->group);
        state->is_rebuilt |= record != NULL && record->keyspace == own->id &&
                             gs->controller->retire_phase != RETIRE_NONE;
    }
    if (state->is_rebuilt) w->report.marks[MARK_full_rebuilds]++;
    if (state->is_rebuilt && !is_time_to_delete(run))
        world_fail(w, "%s removes its replica although the shard has not shrunk (DK4)", m->name);
    if (!state->is_rebuilt && state->deleted_ns != 0 &&
        w->time.now_ns >
            state->deleted_ns + REBUILD_MS * NS_PER_MS + REBUILD_ROUND_TRIPS * distance_rtt_ns(w))
        world_fail(w, "%s keeps a replica that its full disk cannot update (DK5)", m->name);
}

static void send_next_request(struct workload_client *client)
{
    struct workload_run *run = client->run;
    struct full_replica_state *state = run->state;

    if (run->is_finishing) {
        run->is_done = true;
        for (uint32_t i = 1; i < WORKLOAD_CLIENTS; i++)
            run->is_done &= state->is_verified[i];
        state->is_final_read[client->index] = true;
        if (client->index > 0 && !state->is_verified[client->index])
            workload_send(client, "GET own:full%u", client->index);
    } else if (client->index > 0) {
        workload_send(client, "INCR own:full%u", client->index);
    } else if (state->n_written < LARGE_KEYS) {
        workload_send(client, "SETRANGE own:large%u %d x", state->n_written, LARGE_BYTES);
    } else if (state->n_deleted < LARGE_KEYS && is_time_to_delete(run)) {
        workload_send(client, "DEL own:large%u", state->n_deleted);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct world *w = client->run->world;
    struct full_replica_state *state = client->run->state;
    const uint32_t i = client->index;

    if (outcome != OUTCOME_OK) return;
    if (i == 0 && state->n_written < LARGE_KEYS) {
        state->n_written++;
    } else if (i == 0) {
        if (++state->n_deleted == LARGE_KEYS) state->deleted_ns = w->time.now_ns;
    } else if (!state->is_final_read[i]) {
        state->acknowledged[i]++;
    } else {
        /* A MODE multi replica may still be catching up, so a low value is read again. */
        state->is_verified[i] = workload_parse_counter(reply) >= state->acknowledged[i];
    }
}

const struct workload workload_full_replica = {
    .state_bytes = sizeof(struct full_replica_state),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = check_rebuild,
    .pause_ms_max = 50,
    .owns_keyspace = true,
    .feature_level = META_FEATURE_REBUILD,
    .timeout_message = "a counter lacks acknowledged increments after a rebuild (DK6)",
};
