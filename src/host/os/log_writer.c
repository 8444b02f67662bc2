/* SPDX-License-Identifier: Apache-2.0 */
/* Writes log lines on a thread. See log_writer.h. */
#include "host/os/log_writer.h"

#include <errno.h>
#include <pthread.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/check.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "host/os/priority.h"

enum { QUEUE_LINES_MAX = 1024, WAIT_MS_PER_SECOND = 50 };

struct queued_line {
    struct queued_line *next;
    size_t len;
    uint8_t text[];
};

struct log_writer {
    int fd;
    pthread_mutex_t mutex; /* Protects the next fields. */
    pthread_cond_t has_line, has_written;
    struct queued_line *first, *last; /* The thread is writing `first`. */
    uint64_t n_queued, n_written, n_lost;
    uint64_t second, waited_ns; /* How long the callers have waited in that second. */
};

void log_write_now(int fd, struct bytes line)
{
    while (write(fd, line.at, line.len) < 0 && errno == EINTR)
        continue;
}

static void *write_queued_lines(void *arg)
{
    struct log_writer *w = arg;

    for (;;) {
        pthread_mutex_lock(&w->mutex);
        while (w->first == NULL)
            pthread_cond_wait(&w->has_line, &w->mutex);
        struct queued_line *line = w->first;
        pthread_mutex_unlock(&w->mutex);

        log_write_now(w->fd, (struct bytes){line->text, line->len});

        pthread_mutex_lock(&w->mutex);
        w->first = line->next;
        w->n_written++;
        pthread_cond_broadcast(&w->has_written);
        pthread_mutex_unlock(&w->mutex);
        free(line);
    }
    return NULL;
}

struct log_writer *log_writer_start(int fd)
{
    struct log_writer *w = malloc_or_exit(sizeof *w);
    pthread_t thread;

    *w = (struct log_writer){.fd = fd,
                             .mutex = PTHREAD_MUTEX_INITIALIZER,
                             .has_line = PTHREAD_COND_INITIALIZER,
                             .has_written = PTHREAD_COND_INITIALIZER};
    if (thread_create_without_signals(&thread, write_queued_lines, w) != 0) {
        free(w);
        return NULL;
    }
    check(pthread_detach(thread) == 0);
    return w;
}

/* Waits for the lines that are queued now, and returns the time that this has taken. The caller
 * holds the mutex. */
static uint64_t await_queued_lines(struct log_writer *w, uint64_t wait_ns_max)
{
    const uint64_t n = w->n_queued, start_ns = clock_read_ns(CLOCK_MONOTONIC);
    const uint64_t until_ns = start_ns + wait_ns_max;
    const struct timespec until = {(time_t)(until_ns / NS_PER_SEC), (long)(until_ns % NS_PER_SEC)};

    while (w->n_written < n &&
           pthread_cond_clockwait(&w->has_written, &w->mutex, CLOCK_MONOTONIC, &until) == 0)
        continue;
    return clock_read_ns(CLOCK_MONOTONIC) - start_ns;
}

static void await_within_budget(struct log_writer *w)
{
    const uint64_t second = clock_coarse_ns() / NS_PER_SEC;
    const uint64_t budget_ns = WAIT_MS_PER_SECOND * NS_PER_MS;

    if (second != w->second) w->waited_ns = 0;
    w->second = second;
    if (w->waited_ns >= budget_ns) return;
    const uint64_t waited_ns = await_queued_lines(w, budget_ns - w->waited_ns);
    w->waited_ns += waited_ns;
}

static bool is_full(const struct log_writer *w)
{
    return w->n_queued - w->n_written >= QUEUE_LINES_MAX;
}

void log_writer_append(struct log_writer *w, struct bytes line)
{
    pthread_mutex_lock(&w->mutex);
    if (is_full(w)) {
        w->n_lost++;
    } else {
        struct queued_line *q = malloc_or_exit(sizeof *q + line.len);

        *q = (struct queued_line){.len = line.len};
        memcpy(q->text, line.at, line.len);
        *(w->first == NULL ? &w->first : &w->last->next) = q;
        w->last = q;
        w->n_queued++;
        pthread_cond_signal(&w->has_line);
        if (w->first == q) await_within_budget(w);
    }
    pthread_mutex_unlock(&w->mutex);
}

uint64_t log_writer_take_lost(struct log_writer *w)
{
    pthread_mutex_lock(&w->mutex);
    const uint64_t n = is_full(w) ? 0 : w->n_lost;
    w->n_lost -= n;
    pthread_mutex_unlock(&w->mutex);
    return n;
}

void log_writer_flush(struct log_writer *w)
{
    if (w == NULL) return;
    pthread_mutex_lock(&w->mutex);
    (void)await_queued_lines(w, NS_PER_SEC);
    pthread_mutex_unlock(&w->mutex);
}
