/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the thread that reports an import to the cluster. See job_reporter.h. */
#include "migrate/job_reporter.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "host/os/allocation.h"

enum { REPORT_INTERVAL_S = 5, REPORT_TIMEOUT_MS = 3000, JOB_NAME_MAX = 200 };

struct job_state {
    bool is_connected;
    int64_t lag_ms;
};

struct job_reporter {
    pthread_t thread;
    bool has_thread;
    char name[CONFIG_ENDPOINT_TEXT_MAX + JOB_NAME_MAX];
    struct cluster_link link; /* Only the thread uses the link while it runs. */
    bool is_refused;          /* The cluster accepts no reports from this import. */

    pthread_mutex_t lock; /* Protects the remaining fields. */
    pthread_cond_t changed;
    struct job_state state;
    bool has_changed, must_stop;
};

/* Sends a command, once more on a new connection if the old one has failed. Returns NULL if there
 * is no reply. */
static const struct resp_value *call(struct job_reporter *r, int n, const char *const *args)
{
    const struct resp_value *reply = r->link.is_open ? link_call(&r->link, n, args) : NULL;

    return reply != NULL || !link_reconnect(&r->link) ? reply : link_call(&r->link, n, args);
}

/* Returns the cluster time, so that the lag does not depend on this machine's clock. */
static int64_t cluster_time_ms(struct job_reporter *r)
{
    int64_t ms;

    return value_parse_time(call(r, COMMAND_WORDS("TIME")), &ms) ? ms : (int64_t)time(NULL) * 1000;
}

static void send_report(struct job_reporter *r, int64_t lag_ms, const char *problem)
{
    char time_ms[24];

    if (r->is_refused) return;
    snprintf(time_ms, sizeof time_ms, "%lld",
             lag_ms < 0 ? 0 : (long long)(cluster_time_ms(r) - lag_ms));
    const struct resp_value *reply = call(
        r, COMMAND_WORDS("BACKUP", "REPORT", r->name, "import", time_ms, problem));
    /* After ERR, the name may belong to another job, which the import must not unregister. */
    r->is_refused = reply != NULL &&
                    (has_error_code(reply, "NOPERM") || has_error_code(reply, "ERR"));
}

/* Waits until the next report is due. Returns false if the thread must stop. */
static bool wait_for_next_report(struct job_reporter *r, struct job_state *state)
{
    struct timespec end;

    clock_gettime(CLOCK_MONOTONIC, &end);
    end.tv_sec += REPORT_INTERVAL_S;
    pthread_mutex_lock(&r->lock);
    while (!r->must_stop && !r->has_changed &&
           pthread_cond_clockwait(&r->changed, &r->lock, CLOCK_MONOTONIC, &end) == 0)
        continue;
    const bool continues = !r->must_stop;
    *state = r->state;
    r->has_changed = false;
    pthread_mutex_unlock(&r->lock);
    return continues;
}

static void *reporter_thread_main(void *reporter)
{
    struct job_reporter *r = reporter;
    struct job_state state;

    while (wait_for_next_report(r, &state))
        send_report(r, state.lag_ms,
                    state.is_connected ? "" : "the source is unreachable; the import reconnects");
    return NULL;
}

struct job_reporter *job_reporter_start(const struct import_options *options)
{
    struct job_reporter *r = calloc_or_exit(1, sizeof *r);

    if (options->action == IMPORT_FILE) {
        const char *slash = strrchr(options->file, '/');
        snprintf(r->name, JOB_NAME_MAX, "%s", slash != NULL ? slash + 1 : options->file);
    } else if (options->job_name != NULL) {
        snprintf(r->name, JOB_NAME_MAX, "%s", options->job_name);
    } else {
        endpoint_format(&options->source.server, r->name);
    }
    r->state = (struct job_state){.is_connected = true, .lag_ms = -1};
    pthread_mutex_init(&r->lock, NULL);
    pthread_cond_init(&r->changed, NULL);
    if (link_open_at_least_one(&r->link, &options->target, REPORT_TIMEOUT_MS))
        send_report(r, -1, "");
    r->has_thread = pthread_create(&r->thread, NULL, reporter_thread_main, r) == 0;
    return r;
}

void job_reporter_update(struct job_reporter *r, bool is_connected, int64_t lag_ms)
{
    if (r == NULL) return;
    pthread_mutex_lock(&r->lock);
    /* A lost connection waits for the next regular report, because it is often brief. */
    const bool has_changed = is_connected &&
                             (!r->state.is_connected || (lag_ms < 0) != (r->state.lag_ms < 0));
    r->has_changed |= has_changed;
    r->state = (struct job_state){is_connected, lag_ms};
    pthread_mutex_unlock(&r->lock);
    if (has_changed) pthread_cond_signal(&r->changed);
}

void job_reporter_finish(struct job_reporter *r, bool has_succeeded)
{
    if (r == NULL) return;
    pthread_mutex_lock(&r->lock);
    r->must_stop = true;
    pthread_mutex_unlock(&r->lock);
    pthread_cond_signal(&r->changed);
    if (r->has_thread) pthread_join(r->thread, NULL);
    if (!has_succeeded)
        send_report(r, r->state.lag_ms,
                    "the import has failed; the output of sennit import says why");
    else if (!r->is_refused)
        (void)call(r, COMMAND_WORDS("BACKUP", "UNREGISTER", r->name));
    link_close(&r->link);
    pthread_cond_destroy(&r->changed);
    pthread_mutex_destroy(&r->lock);
    free(r);
}
