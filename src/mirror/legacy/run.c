/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a thread for each keyspace. See legacy.h. */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "host/os/allocation.h"
#include "libclient/report.h"
#include "mirror/legacy/legacy.h"

enum { RETRY_MS = 200 };

/* ---- one keyspace ---- */

/* Retries the setup until it succeeds or fails permanently. Prints the reason for the first
 * retry. */
static enum mirror_result set_up_with_retries(struct mirror *m)
{
    enum mirror_result result;
    bool has_warned = false;

    while ((result = mirror_set_up(m)) == MIRROR_RETRY) {
        if (!has_warned && m->target.error[0] != 0)
            print_problem("%s: %s; retrying", m->keyspace, m->target.error);
        has_warned |= m->target.error[0] != 0;
        sleep_ms(RETRY_MS);
    }
    return result;
}

static void *keyspace_thread_main(void *arg)
{
    struct mirror *m = arg;
    enum mirror_result result = MIRROR_OK;

    while (result == MIRROR_OK && (result = mirror_follow(m)) == MIRROR_RETRY) {
        if (m->target.error[0] != 0)
            print_problem("%s: %s; retrying", m->keyspace, m->target.error);
        sleep_ms(RETRY_MS);
        result = set_up_with_retries(m);
    }
    if (result == MIRROR_FAILED) print_problem("%s: stopped: %s", m->keyspace, m->target.error);
    if (result == MIRROR_PROMOTED && !m->options->is_switchover)
        mirror_print(m->keyspace, "stopped, because the target has been promoted");
    m->result = (int)result;
    return NULL;
}

/* Connects and checks one keyspace. Returns 0, or an exit code after printing an error. */
static int open_keyspace_mirror(struct mirror *m, const struct mirror_options *options,
                                const char *keyspace)
{
    enum mirror_result result = mirror_open(m, options, keyspace);

    if (result == MIRROR_OK) result = set_up_with_retries(m);
    if (result == MIRROR_FAILED) return print_problem("%s: %s", keyspace, m->target.error);
    if (result == MIRROR_OK) return 0;
    m->result = MIRROR_PROMOTED;
    if (options->is_switchover) return 0;
    return print_problem("%s: the target has been promoted; to delete its data, set MIRROR yes on "
                         "the target and use --replace",
                         keyspace);
}

/* ---- all keyspaces ---- */

/* A keyspace that fails does not stop the others. */
static int run_all_mirrors(struct mirror *mirrors, uint32_t n)
{
    pthread_t threads[CLI_ARGS_MAX] = {0};
    int code = 0;

    for (uint32_t i = 0; i < n && code == 0; i++)
        if (mirrors[i].result == 0 &&
            pthread_create(&threads[i], NULL, keyspace_thread_main, &mirrors[i]) != 0)
            code = print_problem("cannot start a thread; mirror fewer keyspaces in one process");
    if (code != 0 || mirrors[0].options->is_switchover) {
        if (code == 0) code = mirror_run_switchover(mirrors, n);
        /* Exit without joining the threads, which may be waiting for a server and have nothing to
         * save. */
        for (uint32_t i = 0; i < n; i++)
            if (threads[i] != 0) pthread_detach(threads[i]);
        fflush(NULL);
        _exit(code);
    }
    for (uint32_t i = 0; i < n; i++) {
        pthread_join(threads[i], NULL);
        if (mirrors[i].result == MIRROR_FAILED) code = 1;
    }
    return code;
}

int legacy_mirror_run(const struct mirror_options *options)
{
    const struct arg_list *keyspaces = &options->keyspaces;
    struct mirror *mirrors = calloc_or_exit((size_t)keyspaces->n, sizeof *mirrors);
    uint32_t n_open = 0;
    int code = 0;

    for (; n_open < (uint32_t)keyspaces->n && code == 0; n_open++)
        code = open_keyspace_mirror(&mirrors[n_open], options, keyspaces->items[n_open]);
    if (code == 0) code = run_all_mirrors(mirrors, n_open);
    for (uint32_t i = 0; i < n_open; i++)
        mirror_close(&mirrors[i]);
    free(mirrors);
    return code;
}
