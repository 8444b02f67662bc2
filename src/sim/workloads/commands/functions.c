/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for Redis functions. One client repeatedly replaces a library.
 * The other clients call the library's function, which returns the library's version.
 *
 *   F1  No FCALL runs a version whose FUNCTION LOAD was rejected.
 *   F2  If a LOAD was acknowledged while all servers were reachable, no later
 *       FCALL runs an older version, whatever fails afterwards. An older version
 *       whose LOAD has an unknown outcome is exempt: it may have been applied late. */
#include "resp/reply.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum {
    LOADER = 0,
    LOAD_PAUSE_MS = 300,
};

struct library_version {
    enum op_outcome outcome; /* The outcome of this version's FUNCTION LOAD. */
    bool has_run;
};

struct function_clients {
    /* An array of struct library_version, one for each FUNCTION LOAD. Element 0 is library
     * version 1. */
    struct buf versions;
    /* `newest` is the last library version sent with FUNCTION LOAD. `guaranteed` is the last
     * version that was acknowledged while all servers were reachable, so that later FCALLs must not
     * run an older version (rule F2 in the file header). 0 means none. */
    int64_t newest, guaranteed;
    /* For each client, the oldest library version that the pending FCALL may run. This is the value
     * of `guaranteed` when the client sent the FCALL. */
    int64_t version_min[WORKLOAD_CLIENTS];
    /* A FUNCTION LOAD has been acknowledged after the faults ended, so no further library
     * version is loaded. */
    bool is_last_loaded;
    /* One bit for each client that is done. Such a client has sent an FCALL after the
     * run's final FUNCTION LOAD, and has received a result. */
    uint32_t finished_mask;
};

static struct library_version *get_version(const struct function_clients *all, int64_t number)
{
    return (struct library_version *)(void *)all->versions.at + number - 1;
}

static void send_function_load(struct workload_client *client)
{
    struct function_clients *all = client->run->state;

    buf_put(&all->versions, &(struct library_version){OUTCOME_UNKNOWN, false},
            sizeof(struct library_version));
    workload_send(client,
                  "FUNCTION LOAD REPLACE \"#!lua name=shelf\\nredis.register_function{"
                  "function_name='version', flags={'no-writes'}, "
                  "callback=function() return %d end}\"",
                  (int)++all->newest);
}

static void on_load_reply(struct workload_client *client, enum op_outcome outcome)
{
    struct function_clients *all = client->run->state;
    struct world *w = client->run->world;
    struct library_version *v = get_version(all, all->newest);

    v->outcome = outcome;
    if (outcome == OUTCOME_FAILED && v->has_run)
        world_fail(w, "version %d has run, but its FUNCTION LOAD was rejected (F1)",
                   (int)all->newest);
    if (outcome == OUTCOME_OK && !EXEMPT(function_load_during_fault,
                                         !workload_is_fault_free_since(w, client->conn.sent_ns))) {
        all->guaranteed = all->newest;
        all->is_last_loaded = client->run->is_finishing;
    }
    client->next_ns += prng_below(&client->prng, LOAD_PAUSE_MS * NS_PER_MS);
}

static void check_fcall_reply(struct workload_client *client, struct bytes reply)
{
    struct function_clients *all = client->run->state;
    struct world *w = client->run->world;
    const int64_t version_min = all->version_min[client->index];
    int64_t number;

    check(reply_read_int(reply, &number));
    if (number < 1 || number > all->newest || get_version(all, number)->outcome == OUTCOME_FAILED)
        world_fail(w, "version %d runs, but was never loaded (F1)", (int)number);
    if (number < version_min && get_version(all, number)->outcome == OUTCOME_OK)
        world_fail(w, "s%u runs version %d after version %d was guaranteed (F2)",
                   client->conn.target + 1, (int)number, (int)version_min);
    get_version(all, number)->has_run = true;
    w->report.marks[MARK_function_calls]++;
    if (all->is_last_loaded && version_min == all->guaranteed)
        all->finished_mask |= 1u << client->index;
    client->run->is_done = (all->finished_mask | 1u << LOADER) == (1u << WORKLOAD_CLIENTS) - 1;
}

static void send_next_request(struct workload_client *client)
{
    static const char *const calls[] = {"FCALL version 0", "FCALL version 1 shelf",
                                        "FCALL_RO version 0", "FCALL_RO version 1 shelf"};
    struct function_clients *all = client->run->state;

    if (client->index == LOADER && prng_chance(&client->prng, 200)) {
        sim_conn_select_next_server(&client->conn);
        sim_conn_disconnect(&client->conn);
    } else if (client->index == LOADER) {
        if (!all->is_last_loaded) send_function_load(client);
    } else if (all->guaranteed > 0) {
        all->version_min[client->index] = all->guaranteed;
        workload_send(client, "%s", calls[prng_below(&client->prng, sizeof calls / sizeof *calls)]);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    if (client->index == LOADER)
        on_load_reply(client, outcome);
    else if (outcome == OUTCOME_OK)
        check_fcall_reply(client, reply);
}

static void init_workload(struct workload_run *run)
{
    struct function_clients *all = run->state;

    all->versions = buf_new(&run->world->mem);
}

const struct workload workload_functions = {
    .state_bytes = sizeof(struct function_clients),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 40,
    .timeout_message = "in the quiet period, FUNCTION LOAD or FCALL does not succeed",
};
