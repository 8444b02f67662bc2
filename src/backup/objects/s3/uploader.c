/* SPDX-License-Identifier: Apache-2.0 */
/* The queue and the thread of background uploads. See uploader.h. */
#include "backup/objects/s3/uploader.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <time.h>

#include "backup/objects/s3/upload.h"
#include "base/minmax.h"
#include "host/os/memory.h"
#include "host/os/priority.h"
#include "libclient/retry.h"

enum {
    QUEUE_BYTES_MAX = 32 << 20,
    TASK_BYTES = 4096, /* The memory of a task and its object, without the data. */
    ABORT_TIMEOUT_MS = 5000,
};

enum task_kind { SEND_PART = 1, SEND_LAST_PART, END_UPLOAD };

/* A task has its own allocator, because it moves between the threads. */
struct task {
    struct task *next;
    enum task_kind kind;
    struct queued_object *object;
    struct mem mem;
    struct buf data;
};

struct queued_object {
    struct s3_upload upload; /* Belongs to the thread. */
    bool is_dropped;         /* Guarded by the lock. */
    /* These fields belong to the writer. `filling` is NULL once the object is finished. */
    struct task *filling;
    uint32_t n_parts;
};

struct uploader {
    pthread_t thread;
    bool (*is_interrupted)(void);
    char *error;
    atomic_bool is_stopping;
    /* These fields belong to the thread. */
    struct s3_client client;
    uint64_t abort_deadline_ms; /* Not 0 during END_UPLOAD. */
    /* The lock guards the remaining fields. */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    struct task *first, *last; /* The first task stays in the queue while it runs. */
    size_t queued_bytes;
    uint32_t n_pending;
    enum object_result result; /* OBJECT_OK, or a failure that uploader_poll() has not returned. */
    char failure[OBJECT_ERROR_MAX];
};

static void *allocate(size_t size)
{
    struct mem mem = memory_malloc_allocator();

    return mem_alloc_zeroed(&mem, size);
}

static void deallocate(void *at, size_t size)
{
    struct mem mem = memory_malloc_allocator();

    mem.used = size;
    mem_free(&mem, at, size);
}

static struct task *task_new(struct queued_object *o, enum task_kind kind)
{
    struct task *t = allocate(sizeof *t);

    *t = (struct task){NULL, kind, o, memory_malloc_allocator(), buf_new(&t->mem)};
    return t;
}

static void task_free(struct task *t)
{
    buf_free(&t->data);
    deallocate(t, sizeof *t);
}

/* ---- the thread ---- */

static bool is_request_cancelled(void *uploader)
{
    const struct uploader *u = uploader;

    if (u->abort_deadline_ms != 0) return clock_ms() > u->abort_deadline_ms;
    return u->is_stopping || (u->is_interrupted != NULL && u->is_interrupted());
}

static enum object_result run_task(struct uploader *u, struct task *t, bool is_dropped)
{
    if (t->kind != END_UPLOAD)
        return is_dropped ? OBJECT_OK
                          : s3_upload_send(&t->object->upload, &u->client, buf_bytes(&t->data),
                                           t->kind == SEND_LAST_PART);
    u->abort_deadline_ms = clock_ms() + ABORT_TIMEOUT_MS;
    s3_upload_end(&t->object->upload, &u->client);
    u->abort_deadline_ms = 0;
    deallocate(t->object, sizeof *t->object);
    return OBJECT_OK;
}

static void drop_queued_objects(struct uploader *u)
{
    for (struct task *t = u->first; t != NULL; t = t->next)
        if (t->kind != END_UPLOAD) t->object->is_dropped = true;
}

static void complete_first_task(struct uploader *u, enum object_result result)
{
    struct task *t = u->first;

    if (t->kind != END_UPLOAD && !t->object->is_dropped) {
        if (result != OBJECT_OK) {
            u->result = result;
            memcpy(u->failure, u->client.error, sizeof u->failure);
            drop_queued_objects(u);
        } else if (t->kind == SEND_LAST_PART) {
            u->n_pending--;
        }
    }
    u->first = t->next;
    u->queued_bytes -= TASK_BYTES + t->data.len;
    task_free(t);
    pthread_cond_broadcast(&u->changed);
}

static void *run_thread(void *uploader)
{
    struct uploader *u = uploader;

    pthread_mutex_lock(&u->lock);
    while (u->first != NULL || !u->is_stopping) {
        struct task *t = u->first;
        if (t == NULL) {
            pthread_cond_wait(&u->changed, &u->lock);
            continue;
        }
        const bool is_dropped = t->object->is_dropped;
        pthread_mutex_unlock(&u->lock);
        const enum object_result result = run_task(u, t, is_dropped);
        pthread_mutex_lock(&u->lock);
        complete_first_task(u, result);
    }
    pthread_mutex_unlock(&u->lock);
    return NULL;
}

static void uploader_free(struct uploader *u)
{
    s3_client_free(&u->client);
    pthread_cond_destroy(&u->changed);
    pthread_mutex_destroy(&u->lock);
    deallocate(u, sizeof *u);
}

struct uploader *uploader_start(const struct s3_client *model, bool (*is_interrupted)(void),
                                char *error)
{
    struct uploader *u = allocate(sizeof *u);

    u->is_interrupted = is_interrupted;
    u->error = error;
    u->result = OBJECT_OK;
    pthread_mutex_init(&u->lock, NULL);
    pthread_cond_init(&u->changed, NULL);
    const bool has_client = s3_client_init(&u->client, model->config, &model->credentials,
                                           model->retry_ms);
    u->client.has_reached_server = model->has_reached_server;
    u->client.is_cancelled = is_request_cancelled;
    u->client.context = u;
    if (has_client && thread_create_without_signals(&u->thread, run_thread, u) == 0) return u;
    snprintf(error, OBJECT_ERROR_MAX, "cannot start the thread for uploads");
    uploader_free(u);
    return NULL;
}

void uploader_stop(struct uploader *u)
{
    if (u == NULL) return;
    pthread_mutex_lock(&u->lock);
    u->is_stopping = true;
    drop_queued_objects(u);
    pthread_cond_broadcast(&u->changed);
    pthread_mutex_unlock(&u->lock);
    pthread_join(u->thread, NULL);
    uploader_free(u);
}

/* ---- the writer ---- */

/* Needs the lock. */
static void push_task(struct uploader *u, struct task *t)
{
    *(u->first == NULL ? &u->first : &u->last->next) = t;
    u->last = t;
    u->queued_bytes += TASK_BYTES + t->data.len;
    u->n_pending += t->kind == SEND_LAST_PART;
    pthread_cond_broadcast(&u->changed);
}

/* Queues the part that is being filled. An interruption ends the wait too, because the thread's
 * request then fails. */
static bool queue_part(struct uploader *u, struct queued_object *o, enum task_kind kind)
{
    pthread_mutex_lock(&u->lock);
    while (u->result == OBJECT_OK && !o->is_dropped && u->queued_bytes >= QUEUE_BYTES_MAX)
        pthread_cond_wait(&u->changed, &u->lock);
    const bool ok = u->result == OBJECT_OK && !o->is_dropped;
    if (ok) {
        o->filling->kind = kind;
        push_task(u, o->filling);
        o->filling = kind == SEND_PART ? task_new(o, SEND_PART) : NULL;
        o->n_parts++;
    } else {
        memcpy(u->error, u->failure, OBJECT_ERROR_MAX);
    }
    pthread_mutex_unlock(&u->lock);
    return ok;
}

struct queued_object *uploader_begin(const char *name, uint64_t owner, bool replaces_own)
{
    struct queued_object *o = allocate(sizeof *o);

    s3_upload_init(&o->upload, name, owner, replaces_own);
    o->filling = task_new(o, SEND_PART);
    return o;
}

bool uploader_append(struct uploader *u, struct queued_object *o, struct bytes bytes)
{
    while (bytes.len > 0) {
        if (o->filling->data.len == s3_upload_part_bytes(o->n_parts) &&
            !queue_part(u, o, SEND_PART))
            return false;
        struct buf *part = &o->filling->data;
        const size_t len = min_u64(bytes.len, s3_upload_part_bytes(o->n_parts) - part->len);
        buf_put(part, bytes.at, len);
        bytes = (struct bytes){bytes.at + len, bytes.len - len};
    }
    return true;
}

bool uploader_finish(struct uploader *u, struct queued_object *o)
{
    return queue_part(u, o, SEND_LAST_PART);
}

void uploader_release(struct uploader *u, struct queued_object *o)
{
    const bool is_finished = o->filling == NULL;

    if (!is_finished) task_free(o->filling);
    pthread_mutex_lock(&u->lock);
    o->is_dropped |= !is_finished;
    push_task(u, task_new(o, END_UPLOAD));
    pthread_mutex_unlock(&u->lock);
}

enum object_result uploader_poll(struct uploader *u, uint32_t wait_ms, uint32_t *n_pending)
{
    struct timespec deadline;

    clock_gettime(CLOCK_MONOTONIC, &deadline);
    const int64_t ns = deadline.tv_nsec + (int64_t)wait_ms * 1000000;
    deadline = (struct timespec){deadline.tv_sec + ns / 1000000000, ns % 1000000000};
    pthread_mutex_lock(&u->lock);
    while (u->result == OBJECT_OK && u->n_pending > 0 &&
           pthread_cond_clockwait(&u->changed, &u->lock, CLOCK_MONOTONIC, &deadline) == 0) {
    }
    const enum object_result result = u->result;
    *n_pending = u->n_pending;
    if (result != OBJECT_OK) {
        memcpy(u->error, u->failure, OBJECT_ERROR_MAX);
        u->result = OBJECT_OK;
        u->n_pending = 0;
    }
    pthread_mutex_unlock(&u->lock);
    return result;
}
