/* SPDX-License-Identifier: Apache-2.0 */
/* latency - when something took longer than latency-monitor-threshold: what LATENCY tells. */
#pragma once

#include "base/ids.h"

struct server;

enum { LATENCY_SAMPLES = 160 };

enum latency_event {
    LATENCY_COMMAND = 0, /* of a client, from reading to answer */
    LATENCY_SYNC,        /* of the log */
    LATENCY_JOB,         /* of a shard: a checkpoint, as a rule */
    LATENCY_LOOP,        /* a turn, for which all clients wait */
    LATENCY_EVENTS,
};

struct latency {
    struct {
        int64_t at_s;
        uint32_t ms;
    } samples[LATENCY_SAMPLES]; /* the worst of a second, in a ring */
    uint32_t n;                 /* ever */
    uint32_t worst_ms;
    uint64_t timed; /* the one under way that is timed; 0: none */
    struct instant began;
};

void latency_add(struct server *s, enum latency_event event, uint64_t ns);
/* One that the world is asked for and reports done, by its id; of several at a time the first. */
void latency_begin(struct server *s, enum latency_event event, uint64_t id);
void latency_end(struct server *s, enum latency_event event, uint64_t id);
