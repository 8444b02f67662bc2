/* SPDX-License-Identifier: Apache-2.0 */
/* report - what was measured, for people and for programs. */
#pragma once

#include "cli/bench/plan.h"
#include "cli/bench/worker.h"

struct measurement {
    const char *keyspace; /* NULL: none was named, and the server knows of none */
    struct owned_reply
        policy; /* as KEYSPACE INFO tells it; nothing where there is none */
    bool was_filled, was_stopped;
    struct outcome fill, load;
};

void report_text(const struct plan *p, const struct measurement *all, uint32_t n);
void report_json(const struct plan *p, const struct measurement *all, uint32_t n);

/* Per second, of the time that it took. */
double outcome_rate(const struct outcome *o);
/* False: with a rate, it had fallen behind when it ended. */
bool outcome_kept_up(const struct outcome *o);
