/* SPDX-License-Identifier: Apache-2.0 */
/* Records events that took at least latency-monitor-threshold. The LATENCY command
 * (admin/latency.c) reports them. */
#pragma once

#include "base/ids.h"

struct kv_job;
struct server;

enum { LATENCY_SAMPLES = 160 };

enum latency_event {
    LATENCY_COMMAND = 0, /* A client command, from reading to reply. */
    LATENCY_SYNC,        /* A sync of the write-ahead log. */
    LATENCY_JOB,         /* A storage job of a shard, usually a checkpoint. */
    /* The duration of one event loop iteration. A long iteration delays all clients. */
    LATENCY_LOOP,
    LATENCY_EVENTS,
};

struct latency {
    struct {
        int64_t at_s;
        uint32_t ms;
        /* Ring buffer with the worst latency of each second that had an event. */
    } samples[LATENCY_SAMPLES];
    uint32_t n; /* Total number of samples recorded, including overwritten ones. */
    uint32_t worst_ms;
    /* Id of the asynchronous operation, such as a storage job, that latency_begin() is
     * timing, or 0 if there is none. */
    uint64_t timed_id;
    struct instant started_at;
};

/* Records an event that took `ns`, unless that is below the threshold. */
void latency_add(struct server *s, enum latency_event event, uint64_t ns);
/* Starts timing operation `id`, which the host performs asynchronously. Only one
 * operation per event type is timed at once, so the call does nothing while another is
 * being timed. */
void latency_begin(struct server *s, enum latency_event event, uint64_t id);
/* Records the duration of operation `id`, if latency_begin() was timing that
 * operation. */
void latency_end(struct server *s, enum latency_event event, uint64_t id);
/* Records the duration of a storage job that has just finished. */
void latency_job_done(struct server *s, const struct kv_job *job);
