/* SPDX-License-Identifier: Apache-2.0 */
/* task - a command that takes several calls to shards, or has to wait for something: WATCH, WAIT, SCAN,
 * FAILOVER, BACKUP, KEYSPACE CREATE ...
 *
 *     struct count {
 *         struct task task; (first)
 *         uint32_t at;
 *     };
 *     static bool count_step(struct server *s, struct task *t)
 *     {
 *         struct count *c = (struct count *)(void *)t;
 *         if (t->last.outcome != ERROR_NONE) return task_fail(t, t->last.outcome);
 *         ... t->last.bytes has the reply to the call before; none before the first
 *         if (c->at < many) {
 *             task_call(s, t, a request for part c->at++);
 *             return false;
 *         }
 *         reply_int(&(struct reply){&t->answer->bytes, t->resp}, sum);
 *         return true;
 *     }
 *     static const struct task_kind count = {.size = sizeof(struct count), .step = count_step};
 *     task_start(s, task_new(s, asker, &count));
 *
 * A step that returns false without a call is taken again in each turn: so it waits for what shows in
 * the server's state, such as the meta shard's view.
 *
 * T1  a task ends once: when a step says so, at its deadline, or when its client has gone and no call is
 *     out; `end` is called then, and nothing of it afterwards
 * T2  a client is held and let go here, and nowhere else but in blocked.c
 * T3  a step is not called within another; and steps that walk over keys are few in one turn, so that
 *     a walk over millions does not hold up the loop
 */
#pragma once

#include "route/request.h"

struct task;

struct task_kind {
    size_t size;   /* of the struct that begins with struct task */
    bool outlives; /* its client: FLUSHALL is carried through */
    bool walks;    /* its calls walk over keys */
    /* A bounded part of it.  True: it is done, and the answer has its reply. */
    bool (*step)(struct server *s, struct task *t);
    /* Answers with what is known at the deadline. */
    void (*too_late)(struct server *s, struct task *t);
    void (*end)(struct server *s, struct task *t); /* gives back what it holds; or NULL */
};

struct task_result { /* of the last call */
    enum error_code outcome;
    struct bytes
        bytes; /* the reply, where that is ERROR_NONE; good until the next call */
    struct group_id group;
    uint64_t routed; /* version of the view that said so */
    struct shard_position seen;
    struct log_index index;  /* of what was changed in the meta shard */
    struct instant deadline; /* that the call had */
};

struct task {
    const struct task_kind *kind;
    struct pending_reply *answer; /* its asker is NULL once it has gone */
    uint8_t resp;
    struct instant deadline; /* of what it waits for without a call; 0: none */
    enum error_code failure; /* task_fail() */
    uint32_t n_calls;        /* made so far */
    struct task_result last;
    struct buf reply; /* last.bytes lie in it */
    enum task_state { TASK_NEW = 0, TASK_CALLS, TASK_DUE, TASK_WAITS } state;
    struct task *next, **prev_next; /* in the list of its state */
};

struct task_list {
    struct task *first, **end;
};

struct tasks {
    struct task_list calling; /* a call is out, or it sleeps */
    struct task_list due;     /* a reply came, or it was woken */
    struct task_list waiting; /* stepped each turn */
    struct instant wake;      /* a turn is due then; 0: for no task */
};

/* The asker is held from here on, and owed the answer in its order. */
void *task_new(struct server *s, struct client_ctx *c, const struct task_kind *kind);
/* Behind its first call, if there is one. */
void task_start(struct server *s, struct task *t);
/* At the end of this turn. */
void task_start_late(struct server *s, struct task *t);
/* The last thing that a step does: a request that is prepared but for its origin. */
void task_call(struct server *s, struct task *t, struct request *r);

/* For a step that returns false without a call: there is a turn at that time, if none comes before.  To be
 * said again in each step. */
void task_pause(struct server *s, struct instant until);
/* For a step that returns false: it is not taken again before task_wake(). */
void task_sleep(struct server *s, struct task *t);
void task_wake(struct server *s, struct task *t);

/* For a step to return: the task ends with an error, or with the reply to the last call as it is. */
bool task_fail(struct task *t, enum error_code o);
bool task_pass(struct task *t);

void task_result(struct server *s, const struct request *r,
                 const struct forward_reply *reply, enum error_code o);
/* True: more is to be done at once. */
bool tasks_on_iteration(struct server *s);
void tasks_begin(struct tasks *t);
void tasks_free(struct server *s);
