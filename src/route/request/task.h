/* SPDX-License-Identifier: Apache-2.0 */
/* Tasks. A task runs a client's command that needs several requests to shards or must wait for
 * something, such as WATCH, WAIT, SCAN, FAILOVER, BACKUP or KEYSPACE CREATE. The task's step
 * function is called repeatedly until it returns true. A step may submit a request; the next step
 * runs when the result arrives.
 *
 *     struct count {
 *         struct task task;                    (must be the first member)
 *         uint32_t at;
 *     };
 *     static bool count_step(struct server *s, struct task *t)
 *     {
 *         struct count *c = (struct count *)(void *)t;
 *         if (t->last_result.outcome != ERROR_NONE)
 *             return task_fail(t, t->last_result.outcome);
 *         ... t->last_result.bytes is the reply to the previous request, if any
 *         if (c->at < many) {
 *             task_submit_request(s, t, a request for part c->at++);
 *             return false;
 *         }
 *         reply_int(TASK_REPLY(t), sum);
 *         return true;
 *     }
 *     static const struct task_kind count = {.size = sizeof(struct count),
 *                                            .step = count_step};
 *     task_start(s, task_new(s, client_ctx, &count));
 *
 * A step that returns false without submitting a request is repeated in each event loop iteration.
 * This lets a task poll for a change in the server's state, such as the cluster metadata. A task
 * that only waits like this needs no kind of its own: see task_new_wait().
 *
 *   T1  A task ends exactly once: when a step returns true, at its deadline, or when its
 *       client has disconnected and no request is in flight. Then `cleanup` is called,
 *       and no other callback after it.
 *   T2  Only tasks and blocking/blocked.c pause and resume a client
 *       (client_ctx.awaits_command).
 *   T3  A step never runs inside another step. Only a few steps that scan keys run in
 *       each event loop iteration, so that a scan of millions of keys does not block the
 *       loop. */
#pragma once

#include "route/parts.h"
#include "route/request/request.h"

struct task;

/* Does a limited amount of work. Returns true when the task is done and has written its reply. */
typedef bool task_step_fn(struct server *s, struct task *t);
/* Called at the task's deadline. Writes a reply from what is known so far. */
typedef void task_timeout_fn(struct server *s, struct task *t);

struct task_kind {
    /* Number of bytes to allocate for a task of this kind: the size of the struct that
     * has struct task as its first member. */
    size_t size;
    /* The task continues after its client disconnects, as FLUSHALL does. */
    bool outlives_client;
    /* The task's requests scan keys. Only a few steps of such tasks run per event loop
     * iteration, so that a long scan does not block the loop (T3 at the top of this
     * file). */
    bool scans_keys;
    task_step_fn *step;
    task_timeout_fn *on_timeout;
    /* The error reply at the deadline, if on_timeout is NULL. If both are NULL, the reply that is
     * written so far is sent. */
    const char *timeout_error;
    /* Frees the task's resources. May be NULL. */
    void (*cleanup)(struct server *s, struct task *t);
};

/* The result of the last request that a task submitted with task_submit_request(). */
struct task_result {
    enum error_code outcome;
    /* The reply, if `outcome` is ERROR_NONE. Valid until the next task_submit_request(). */
    struct bytes bytes;
    struct group_id group;
    /* Version of the cluster metadata that was used to map the request's keys to
     * `group`. */
    uint64_t routed_meta_version;
    struct shard_position seen;
    /* If the request changed the cluster metadata: the index of that change in the meta
     * shard's log. */
    struct log_index meta_index;
    struct instant deadline;
};

struct task {
    const struct task_kind *kind;
    task_step_fn *step_fn;
    task_timeout_fn *on_timeout;
    uint64_t step_state; /* A number that the step function keeps between its calls. */
    /* The command's reply. reply->client_ctx is NULL once the client has disconnected. */
    struct pending_reply *reply;
    uint8_t resp;
    /* The task replaces a request whose keys have moved to several shards. Unlike other tasks, it
     * has not paused its client. */
    bool is_rerouted;
    /* Time at which a task that waits without a request in flight gives up
     * (task_kind.on_timeout), or 0 for no limit. */
    struct instant deadline;
    enum error_code failure; /* The error set by task_fail(). */
    uint32_t n_requests;     /* Number of task_submit_request() calls so far. */
    struct task_result last_result;
    struct buf result_buf; /* Storage for last_result.bytes. */
    /* The arguments that task_keep_args() has copied. */
    struct bytes *args;
    uint32_t n_args;
    struct buf args_buf;
    bool has_large_input;   /* See task_compute.h. */
    struct task_step *step; /* The step that runs in a coroutine, or NULL. */
    enum task_state { TASK_NEW = 0, TASK_SUSPENDED, TASK_RUNNABLE, TASK_POLLING } state;
    /* The link of the list in struct tasks that holds the tasks with this `state`. */
    struct dlist_link link;
};

/* Returns a new zeroed task of `kind`. Reserves the place of the reply and pauses the
 * client until the task ends. */
void *task_new(struct server *s, struct client_ctx *c, const struct task_kind *kind);
/* Works like task_new() for a plain wait: a task that owns nothing and ends with its client. */
struct task *task_new_wait(struct server *s, struct client_ctx *c, task_step_fn *step,
                           task_timeout_fn *on_timeout);
/* Returns a new zeroed task of `kind` that takes over the reply of the client's request `r`, whose
 * keys have moved to several shards (M3 in reroute.h). */
void *task_new_for_request(struct server *s, const struct request *r, const struct task_kind *kind);
/* Copies the arguments into t->args, where they stay until the task ends. */
void task_keep_args(struct task *t, const struct bytes *args, uint32_t n_args);
/* Expands to a pointer to a struct reply that writes the task's reply. */
#define TASK_REPLY(t_) (&(struct reply){&(t_)->reply->bytes, (t_)->resp})
/* Runs the task's first steps now. The caller may already have submitted the task's first
 * request with task_submit_request(). */
void task_start(struct server *s, struct task *t);
/* Starts the task at the end of this event loop iteration. */
void task_start_deferred(struct server *s, struct task *t);
/* Submits `r` on behalf of the task. The task's next step runs when the result is in
 * t->last_result. This must be the last action of a step. */
void task_submit_request(struct server *s, struct task *t, struct request *r);

/* Ensures that an event loop iteration runs no later than `until`. A task step that waits
 * for a time calls this and returns false. It must call task_schedule_wakeup() again in each step
 * until that time. */
void task_schedule_wakeup(struct server *s, struct instant until);
/* Suspends the task until task_wake(). The calling step must return false. */
void task_sleep(struct server *s, struct task *t);
/* Schedules the next step of a sleeping task. */
void task_wake(struct server *s, struct task *t);

/* Makes the task reply with the error `error`. Returns true, which the step function should
 * return to end the task. */
bool task_fail(struct task *t, enum error_code error);
/* Makes the task reply with the unchanged result of its last request. Returns true, which
 * the step function should return to end the task. */
bool task_reply_with_last_result(struct task *t);

/* Stores the result of the request `r` in the task that submitted it, and schedules the
 * task's next step. */
void task_on_request_result(struct server *s, const struct request *r,
                            const struct forward_reply *reply, enum error_code error);
/* Steps the tasks that are polling or runnable. Returns true if more steps can run immediately. */
bool tasks_on_iteration(struct server *s);
/* Frees all tasks at shutdown. */
void tasks_free(struct server *s);
