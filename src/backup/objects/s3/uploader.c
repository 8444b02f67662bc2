/* SPDX-License-Identifier: Apache-2.0 */
/* The queue and the thread of background uploads. See uploader.h. */
#include "backup/objects/s3/uploader.h"

#include <pthread.h>
#include <stdio.h>

#include "backup/objects/s3/upload.h"
#include "base/minmax.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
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
    struct uploader *uploader;
    struct s3_upload upload; /* Belongs to the thread. */
    bool is_dropped;         /* Guarded by the lock. */
    /* These fields belong to the writer. `filling` is NULL once the object is finished. */
    struct task *filling;
    uint32_t n_parts;
};

struct uploader {
    pthread_t thread;
    char *error;
    struct s3_client client; /* Belongs to the thread, except for `is_stopping`. */
    /* The lock guards the remaining fields. */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    struct task *first, *last; /* The first task stays in the queue while it runs. */
    size_t queued_bytes;
    uint32_t n_pending;
    enum object_result result; /* OBJECT_OK, or a failure that uploader_poll() has not returned. */
    char failure[OBJECT_ERROR_MAX];
};

static struct task *task_new(struct queued_object *o, enum task_kind kind)
{
    struct task *t = calloc_or_exit(1, sizeof *t);

    *t = (struct task){NULL, kind, o, memory_malloc_allocator(), buf_new(&t->mem)};
    return t;
}

static void task_free(struct task *t)
{
    buf_free(&t->data);
    free(t);
}

/* ---- the thread ---- */

static enum object_result run_task(struct uploader *u, struct task *t, bool is_dropped)
{
    if (t->kind != END_UPLOAD)
        return is_dropped ? OBJECT_OK
                          : s3_upload_send(&t->object->upload, &u->client, buf_bytes(&t->data),
                                           t->kind == SEND_LAST_PART);
    u->client.deadline_ms = clock_ms() + ABORT_TIMEOUT_MS;
    s3_upload_end(&t->object->upload, &u->client);
    u->client.deadline_ms = 0;
    free(t->object);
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
    while (u->first != NULL || !u->client.is_stopping) {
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
    free(u);
}

struct uploader *uploader_start(const struct s3_client *model, char *error)
{
    struct uploader *u = calloc_or_exit(1, sizeof *u);

    u->error = error;
    u->result = OBJECT_OK;
    pthread_mutex_init(&u->lock, NULL);
    pthread_cond_init(&u->changed, NULL);
    const bool has_client = s3_client_init(&u->client, model->config, &model->credentials,
                                           model->retry_ms, model->is_interrupted);
    u->client.has_reached_server = model->has_reached_server;
    if (has_client && thread_create_without_signals(&u->thread, run_thread, u) == 0) return u;
    snprintf(error, OBJECT_ERROR_MAX, "cannot start the thread for uploads");
    uploader_free(u);
    return NULL;
}

void uploader_stop(struct uploader *u)
{
    if (u == NULL) return;
    pthread_mutex_lock(&u->lock);
    u->client.is_stopping = true;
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
static bool queue_part(struct queued_object *o, enum task_kind kind)
{
    struct uploader *u = o->uploader;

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

void *uploader_begin(struct uploader *u, const char *name, uint64_t owner, bool replaces_own)
{
    struct queued_object *o = calloc_or_exit(1, sizeof *o);

    o->uploader = u;
    s3_upload_init(&o->upload, name, owner, replaces_own);
    o->filling = task_new(o, SEND_PART);
    return o;
}

bool uploader_append(void *upload, struct bytes bytes)
{
    struct queued_object *o = upload;

    while (bytes.len > 0) {
        if (o->filling->data.len == s3_upload_part_bytes(o->n_parts) && !queue_part(o, SEND_PART))
            return false;
        struct buf *part = &o->filling->data;
        const size_t len = min_u64(bytes.len, s3_upload_part_bytes(o->n_parts) - part->len);
        buf_put(part, bytes.at, len);
        bytes = (struct bytes){bytes.at + len, bytes.len - len};
    }
    return true;
}

enum object_result uploader_finish(void *upload)
{
    return queue_part(upload, SEND_LAST_PART) ? OBJECT_OK : OBJECT_FAILED;
}

void uploader_release(void *upload)
{
    struct queued_object *o = upload;
    struct uploader *u = o->uploader;
    const bool is_finished = o->filling == NULL;

    if (!is_finished) task_free(o->filling);
    pthread_mutex_lock(&u->lock);
    o->is_dropped |= !is_finished;
    push_task(u, task_new(o, END_UPLOAD));
    pthread_mutex_unlock(&u->lock);
}

enum object_result uploader_poll(struct uploader *u, uint32_t wait_ms, uint32_t *n_pending)
{
    const uint64_t ns = clock_read_ns(CLOCK_MONOTONIC) + (uint64_t)wait_ms * NS_PER_MS;
    const struct timespec deadline = {(time_t)(ns / NS_PER_SEC), (long)(ns % NS_PER_SEC)};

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
