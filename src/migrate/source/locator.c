/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the search for the current master. See locator.h. */
#include "migrate/source/locator.h"

#include <pthread.h>
#include <stdlib.h>
#include <time.h>

#include "host/os/allocation.h"
#include "libclient/report.h"
#include "migrate/source/cluster.h"
#include "migrate/source/sentinel.h"

enum {
    WATCH_INTERVAL_S = 1,
    /* How long a connection waits for the replacement of an unreachable master. Sentinel detects a
     * failure after 30 seconds by default. */
    FAILOVER_TIMEOUT_MS = 60000,
    FAILOVER_POLL_MS = 250,
};

/* The part of the locator that a search copies, so that the search holds no lock. */
struct search_state {
    bool has_slots;
    struct source_master master; /* The import's hash slots, and the last known server. */
    struct address_list nodes;   /* The known nodes of a Redis Cluster. */
};

struct source_locator {
    const struct import_options *options;
    pthread_mutex_t lock; /* Protects the remaining fields. */
    pthread_cond_t stopped;
    pthread_t thread;
    bool has_thread, must_stop, has_connected;
    struct search_state state;
    char moved_error[SOURCE_ERROR_MAX]; /* Not empty once hash slots have moved. */
};

/* ---- searching ---- */

/* Sets state->master.address to the current server. On failure, *s has the error. */
static bool find_server(struct source_locator *l, struct import_source *s,
                        struct search_state *state)
{
    const struct import_options *options = l->options;
    bool ok = true;

    pthread_mutex_lock(&l->lock);
    *state = l->state;
    pthread_mutex_unlock(&l->lock);
    if (options->sentinel_master != NULL)
        ok = sentinel_find_master(s, options, &state->master.address);
    else if (options->all_masters && state->has_slots)
        ok = redis_cluster_find_master(s, options->source.credentials, &state->nodes,
                                       &state->master);
    else
        state->master.address = options->source.server;
    if (!ok) return false;
    pthread_mutex_lock(&l->lock);
    l->state.master.address = state->master.address;
    l->state.nodes = state->nodes;
    pthread_mutex_unlock(&l->lock);
    return true;
}

/* Connects to the server that find_server() has found, and checks its hash slots. */
static bool open_server(struct source_locator *l, struct import_source *s,
                        const struct search_state *state, enum source_kind kind)
{
    const struct cli_target target = {state->master.address, l->options->source.credentials, NULL};

    if (!source_open_kind(s, &target, kind)) return false;
    if (!state->has_slots || redis_cluster_check_slots(s, &state->master, l->options->all_masters))
        return true;
    pthread_mutex_lock(&l->lock);
    if (s->has_moved_slots) memcpy(l->moved_error, s->error, sizeof l->moved_error);
    pthread_mutex_unlock(&l->lock);
    source_close(s);
    return false;
}

bool source_connect(struct import_source *s, const struct import_options *options)
{
    const struct retry retry = retry_begin(FAILOVER_TIMEOUT_MS, FAILOVER_POLL_MS);
    struct source_locator *l = options->locator;
    struct search_state state;

    for (bool has_waited = false; find_server(l, s, &state); has_waited = true) {
        const bool is_open = open_server(l, s, &state, SOURCE_DATA);
        pthread_mutex_lock(&l->lock);
        l->has_connected |= is_open;
        /* An import that follows retries by itself, and must be able to stop meanwhile. */
        const bool waits = (options->sentinel_master != NULL || options->all_masters) &&
                           (options->action != IMPORT_FOLLOW || !l->has_connected);
        pthread_mutex_unlock(&l->lock);
        if (is_open || s->is_denied || !waits || !retry_wait(&retry)) return is_open;
        if (!has_waited) print_note("waiting for a failover: %s", s->error);
    }
    return false;
}

/* ---- watching ---- */

/* Waits until the next search is due. Returns false if the thread must stop. */
static bool wait_for_next_search(struct source_locator *l)
{
    struct timespec end;

    clock_gettime(CLOCK_MONOTONIC, &end);
    end.tv_sec += WATCH_INTERVAL_S;
    pthread_mutex_lock(&l->lock);
    while (!l->must_stop &&
           pthread_cond_clockwait(&l->stopped, &l->lock, CLOCK_MONOTONIC, &end) == 0)
        continue;
    const bool continues = !l->must_stop;
    pthread_mutex_unlock(&l->lock);
    return continues;
}

/* Ignores the errors of a search, because the import's own connection reports them. */
static void *locator_thread_main(void *locator)
{
    struct source_locator *l = locator;
    struct search_state state;
    struct import_source s;

    while (wait_for_next_search(l))
        if (find_server(l, &s, &state) && state.has_slots &&
            open_server(l, &s, &state, SOURCE_CLUSTER_NODE))
            source_close(&s);
    return NULL;
}

bool source_check_current(struct import_source *s, const struct import_options *options)
{
    struct source_locator *l = options->locator;
    char address[CONFIG_ENDPOINT_TEXT_MAX];
    const struct endpoint *used = s->relayed_master.port != 0 ? &s->relayed_master
                                                              : &s->target.server;
    bool is_current = true;

    pthread_mutex_lock(&l->lock);
    if (!l->has_thread && (options->sentinel_master != NULL || l->state.has_slots)) {
        const int error = pthread_create(&l->thread, NULL, locator_thread_main, l);
        check(error == 0);
        l->has_thread = true;
    }
    if (l->moved_error[0] != 0) {
        memcpy(s->error, l->moved_error, sizeof s->error);
        s->is_denied = s->has_moved_slots = true;
        is_current = false;
    } else if (!source_same_address(used, &l->state.master.address)) {
        endpoint_format(&l->state.master.address, address);
        is_current = source_set_error(s, "the new master is ", bytes_of_str(address));
    }
    pthread_mutex_unlock(&l->lock);
    if (!is_current) source_close(s);
    return is_current;
}

/* ---- creating and freeing ---- */

struct source_locator *source_locator_new(const struct import_options *options)
{
    struct source_locator *l = calloc_or_exit(1, sizeof *l);

    l->options = options;
    l->state.master.address = options->source.server;
    pthread_mutex_init(&l->lock, NULL);
    pthread_cond_init(&l->stopped, NULL);
    return l;
}

void source_locator_set_slots(struct source_locator *l, const struct source_master *master,
                              const struct address_list *nodes)
{
    pthread_mutex_lock(&l->lock);
    if (!l->state.has_slots) l->state.master = *master;
    if (nodes != NULL) l->state.nodes = *nodes;
    l->state.has_slots = true;
    pthread_mutex_unlock(&l->lock);
}

void source_locator_free(struct source_locator *l)
{
    pthread_mutex_lock(&l->lock);
    l->must_stop = true;
    pthread_mutex_unlock(&l->lock);
    pthread_cond_signal(&l->stopped);
    if (l->has_thread) pthread_join(l->thread, NULL);
    pthread_cond_destroy(&l->stopped);
    pthread_mutex_destroy(&l->lock);
    free(l);
}
