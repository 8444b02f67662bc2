/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for Redis functions. One client repeatedly replaces a library.
 * The other clients call the library's function, which returns the library's version.
 *
 *   F1  No FCALL runs a version whose FUNCTION LOAD was rejected.
 *   F2  If a LOAD was acknowledged while all servers were reachable, no later
 *       FCALL runs an older version, whatever fails afterwards. An older version
 *       whose LOAD has an unknown outcome is exempt: it may have been applied late. */
#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum {
    LOADER = 0,
    LOAD_PAUSE_MS = 300,
};

struct version {
    enum fate fate; /* The outcome of this version's FUNCTION LOAD. */
    bool ran;
};

struct function_clients {
    /* An array of struct version, one for each FUNCTION LOAD. Element 0 is library
     * version 1. */
    struct buf versions;
    /* `newest` is the last library version sent with FUNCTION LOAD. `promised` is the
     * last version that was acknowledged while all servers were reachable, so that later
     * FCALLs must not run an older version (rule F2 in the file header). 0 means none. */
    int64_t newest, promised;
    /* For each client, the oldest library version that the pending FCALL may run. This is
     * the value of `promised` when the client sent the FCALL. */
    int64_t owed[WORKLOAD_CLIENTS];
    /* A FUNCTION LOAD has been acknowledged after the faults ended, so no further library
     * version is loaded. */
    bool is_last;
    /* One bit for each client that is done. Such a client has sent an FCALL after the
     * run's final FUNCTION LOAD, and has received a result. */
    uint32_t finished;
};

static struct version *version_of(const struct function_clients *all, int64_t number)
{
    return (struct version *)(void *)all->versions.at + number - 1;
}

static void load(struct workload_client *m)
{
    struct function_clients *all = m->run->state;

    buf_put(&all->versions, &(struct version){FATE_OPEN, false}, sizeof(struct version));
    workload_send(m,
                  "FUNCTION LOAD REPLACE \"#!lua name=shelf\\nredis.register_function{"
                  "function_name='version', flags={'no-writes'}, "
                  "callback=function() return %d end}\"",
                  (int)++all->newest);
}

static void loaded(struct workload_client *m, enum fate fate)
{
    struct function_clients *all = m->run->state;
    struct world *w = m->run->world;
    struct version *v = version_of(all, all->newest);

    v->fate = fate;
    if (fate == FATE_REFUSED && v->ran)
        world_fail(w, "version %d has run, but its FUNCTION LOAD was rejected (F1)",
                   (int)all->newest);
    if (fate == FATE_DONE && workload_is_fault_free_since(w, m->caller.asked_ns)) {
        all->promised = all->newest;
        all->is_last = m->run->ends;
    }
    m->next_ns += prng_below(&m->prng, LOAD_PAUSE_MS * NS_PER_MS);
}

static void called(struct workload_client *m, struct bytes reply)
{
    struct function_clients *all = m->run->state;
    struct world *w = m->run->world;
    const int64_t owed = all->owed[m->number];
    int64_t number;

    check(reply_read_int(reply, &number));
    if (number < 1 || number > all->newest || version_of(all, number)->fate == FATE_REFUSED)
        world_fail(w, "version %d runs, but was never loaded (F1)", (int)number);
    if (number < owed && version_of(all, number)->fate == FATE_DONE)
        world_fail(w, "s%u runs version %d after version %d was guaranteed (F2)",
                   m->caller.target + 1, (int)number, (int)owed);
    version_of(all, number)->ran = true;
    w->report.marks[MARK_called]++;
    if (all->is_last && owed == all->promised) all->finished |= 1u << m->number;
    m->run->done = (all->finished | 1u << LOADER) == (1u << WORKLOAD_CLIENTS) - 1;
}

static void ask(struct workload_client *m)
{
    static const char *const calls[] = {"FCALL version 0", "FCALL version 1 shelf",
                                        "FCALL_RO version 0", "FCALL_RO version 1 shelf"};
    struct function_clients *all = m->run->state;

    if (m->number == LOADER && prng_chance(&m->prng, 200)) {
        caller_next(&m->caller);
        caller_give_up(&m->caller);
    } else if (m->number == LOADER) {
        if (!all->is_last) load(m);
    } else if (all->promised > 0) {
        all->owed[m->number] = all->promised;
        workload_send(m, "%s", calls[prng_below(&m->prng, sizeof calls / sizeof *calls)]);
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    if (m->number == LOADER)
        loaded(m, fate);
    else if (fate == FATE_DONE)
        called(m, reply);
}

static void begin(struct workload_run *run)
{
    struct function_clients *all = run->state;

    all->versions = buf_new(&run->world->mem);
}

const struct workload workload_functions = {
    .state_bytes = sizeof(struct function_clients),
    .begin = begin,
    .ask = ask,
    .told = told,
    .pause_ms = 40,
    .stuck = "in the quiet period, FUNCTION LOAD or FCALL does not succeed",
};
