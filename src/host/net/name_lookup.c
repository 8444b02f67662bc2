/* SPDX-License-Identifier: Apache-2.0 */
/* Resolves host names on detached threads. See name_lookup.h. */
#include "host/net/name_lookup.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "host/os/allocation.h"
#include "host/os/priority.h"

/* Limit on the lookups in progress, including abandoned ones. A further lookup fails. */
enum { THREADS_MAX = 256 };

struct name_lookup {
    uv_async_t finished;
    name_lookup_done_fn *done;
    void *ctx;
    atomic_int references; /* Reference count: one for the handle `finished`, one for the thread. */
    pthread_mutex_t mutex; /* Protects the next three fields. */
    bool is_cancelled;
    int status;
    struct addrinfo *addresses;
    char port[8], host[];
};

static atomic_int n_threads;

static void name_lookup_unref(struct name_lookup *l)
{
    if (atomic_fetch_sub(&l->references, 1) > 1) return;
    if (l->addresses != NULL) freeaddrinfo(l->addresses);
    pthread_mutex_destroy(&l->mutex);
    free(l);
}

static int call_getaddrinfo(const struct name_lookup *l, int flags, struct addrinfo **addresses)
{
    const struct addrinfo hints = {.ai_family = AF_UNSPEC,
                                   .ai_socktype = SOCK_STREAM,
                                   .ai_protocol = IPPROTO_TCP,
                                   .ai_flags = AI_NUMERICSERV | flags};

    return getaddrinfo(l->host, l->port, &hints, addresses);
}

static void publish_lookup_result(struct name_lookup *l, int status, struct addrinfo *addresses)
{
    pthread_mutex_lock(&l->mutex);
    l->status = status;
    l->addresses = status == 0 ? addresses : NULL;
    if (!l->is_cancelled) check(uv_async_send(&l->finished) == 0);
    pthread_mutex_unlock(&l->mutex);
}

static void *lookup_thread_main(void *arg)
{
    struct addrinfo *addresses = NULL;
    const int status = call_getaddrinfo(arg, 0, &addresses);

    publish_lookup_result(arg, status, addresses);
    name_lookup_unref(arg);
    atomic_fetch_sub(&n_threads, 1);
    return NULL;
}

static bool start_lookup_thread(struct name_lookup *l)
{
    pthread_t thread;

    if (atomic_load(&n_threads) >= THREADS_MAX) return false;
    atomic_fetch_add(&n_threads, 1);
    atomic_fetch_add(&l->references, 1);
    /* The thread may outlive the event loop, and must not run the loop's signal handlers. */
    const int error = thread_create_without_signals(&thread, lookup_thread_main, l);
    if (error == 0) {
        pthread_detach(thread);
        return true;
    }
    atomic_fetch_sub(&l->references, 1);
    atomic_fetch_sub(&n_threads, 1);
    return false;
}

static void on_lookup_handle_closed(uv_handle_t *handle)
{
    name_lookup_unref(handle->data);
}

void name_lookup_cancel(struct name_lookup *l)
{
    pthread_mutex_lock(&l->mutex);
    l->is_cancelled = true;
    pthread_mutex_unlock(&l->mutex);
    uv_close((uv_handle_t *)&l->finished, on_lookup_handle_closed);
}

static void on_lookup_finished(uv_async_t *handle)
{
    struct name_lookup *l = handle->data;

    /* This also waits until publish_lookup_result() has returned. */
    name_lookup_cancel(l);
    struct addrinfo *addresses = l->addresses;
    l->addresses = NULL;
    l->done(l->ctx, addresses, l->status != 0 ? gai_strerror(l->status) : NULL);
}

struct name_lookup *name_lookup_start(uv_loop_t *uv, const char *host, uint16_t port,
                                      name_lookup_done_fn *done, void *ctx)
{
    struct name_lookup *l = calloc_or_exit(1, sizeof *l + strlen(host) + 1);
    struct addrinfo *addresses = NULL;

    check(uv_async_init(uv, &l->finished, on_lookup_finished) == 0);
    check(pthread_mutex_init(&l->mutex, NULL) == 0);
    atomic_init(&l->references, 1);
    l->finished.data = l;
    l->done = done;
    l->ctx = ctx;
    snprintf(l->port, sizeof l->port, "%u", (unsigned)port);
    memcpy(l->host, host, strlen(host) + 1);
    if (call_getaddrinfo(l, AI_NUMERICHOST, &addresses) == 0)
        publish_lookup_result(l, 0, addresses);
    else if (!start_lookup_thread(l))
        publish_lookup_result(l, EAI_AGAIN, NULL);
    return l;
}
