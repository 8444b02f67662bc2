/* SPDX-License-Identifier: Apache-2.0 */
/* Implements switchover.h. */
#include "libclient/switchover.h"

#include <signal.h>
#include <stdarg.h>
#include <stdio.h>

#include "base/minmax.h"
#include "libclient/report.h"

enum {
    POLL_MS = 20,
    ATTEMPTS_MAX = 3, /* For SWITCH_REPEAT, and for SWITCH_RESTART. */
    FEW_KEYS = 100,   /* So few changed keys need no further pass. */
    FROZEN_COMPARISON_MS = 1000,
};

static volatile sig_atomic_t n_signals, has_signal;

static void on_signal(int number)
{
    has_signal = 1;
    if (++n_signals >= 2) signal(number, SIG_DFL);
}

void switchover_catch_signals(void)
{
    signal(SIGINT, on_signal);
    signal(SIGTERM, on_signal);
}

bool switchover_is_interrupted(void)
{
    return has_signal != 0;
}

enum switch_result switchover_explain(struct switchover *w, enum switch_result result,
                                      const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(w->reason, sizeof w->reason, format, args);
    va_end(args);
    return result;
}

/* Runs a step until its result is not SWITCH_PENDING, and prints the reason for a failure. */
static enum switch_result run_until(struct switchover *w, enum switch_step step, uint64_t end_ms)
{
    enum switch_result result;

    for (;; sleep_ms(POLL_MS)) {
        w->reason[0] = 0;
        result = w->run_step(w->context, step);
        if (result != SWITCH_PENDING || clock_ms() >= end_ms || has_signal) break;
    }
    if (result == SWITCH_PENDING)
        print_problem("%s: %s", has_signal ? "interrupted" : "timed out", w->reason);
    else if (w->reason[0] != 0 && (result == SWITCH_FAILED || result == SWITCH_RESTART))
        print_problem("%s", w->reason);
    else if (has_signal && step != STEP_INSPECT && step < STEP_PROMOTE)
        return switch_done_if(print_failure("the switch was interrupted"));
    return result == SWITCH_PENDING ? SWITCH_FAILED : result;
}

static enum switch_result run(struct switchover *w, enum switch_step step)
{
    return run_until(w, step, clock_ms() + w->timeout_ms);
}

static enum switch_result compare_changes(struct switchover *w, struct pass_limits limits)
{
    w->limits = limits;
    return w->skips_comparison ? SWITCH_DONE : run(w, STEP_COMPARE_CHANGES);
}

static enum switch_result reduce_changes(struct switchover *w, struct pass_limits limits)
{
    for (uint64_t before = w->n_changed; before > 0; before = w->n_changed) {
        const enum switch_result result = compare_changes(w, limits);
        if (result != SWITCH_DONE || w->n_changed <= FEW_KEYS ||
            w->n_changed >= before - before / 8)
            return result;
    }
    return SWITCH_DONE;
}

/* Runs step 1. */
static enum switch_result catch_up_and_check(struct switchover *w)
{
    const uint64_t limit_ms = w->catch_up_timeout_ms;
    const enum switch_result result = run_until(w, STEP_CATCH_UP,
                                                limit_ms != 0 ? clock_ms() + limit_ms : UINT64_MAX);

    return result == SWITCH_DONE ? run(w, STEP_CHECK) : result;
}

/* Runs steps 1 and 2. */
static enum switch_result prepare(struct switchover *w)
{
    enum switch_result result = catch_up_and_check(w);

    if (w->skips_comparison) return result;
    if (result == SWITCH_DONE) result = run(w, STEP_COMPARE_ALL);
    if (result == SWITCH_DONE) result = reduce_changes(w, (struct pass_limits){0});
    if (result == SWITCH_DONE) result = reduce_changes(w, (struct pass_limits){1, 0});
    return result == SWITCH_DONE ? catch_up_and_check(w) : result;
}

/* Runs steps 3 and 4. */
static enum switch_result freeze_and_verify(struct switchover *w)
{
    enum switch_result result = SWITCH_REPEAT;
    uint64_t until_ms = 0;

    switchover_catch_signals();
    w->freeze_ms = clock_ms();
    const uint64_t end_ms = w->freeze_ms + w->timeout_ms;
    for (int i = 0; i < ATTEMPTS_MAX && result == SWITCH_REPEAT; i++) {
        result = run_until(w, STEP_FREEZE, end_ms);
        if (result == SWITCH_DONE) result = run_until(w, STEP_DRAIN, end_ms);
        if (result != SWITCH_DONE) continue;
        if (until_ms == 0) until_ms = clock_ms() + FROZEN_COMPARISON_MS;
        result = compare_changes(w, (struct pass_limits){1, until_ms});
        if (result == SWITCH_DONE && w->n_changed > 0 && clock_ms() < until_ms)
            result = compare_changes(w, (struct pass_limits){until_ms, until_ms});
        if (result == SWITCH_DONE) result = run_until(w, STEP_CONFIRM, end_ms);
    }
    return result == SWITCH_REPEAT ? switch_done_if(print_failure("%s", w->reason)) : result;
}

bool switchover_run(struct switchover *w)
{
    enum switch_result result = run(w, STEP_INSPECT);

    if (result != SWITCH_DONE)
        return result == SWITCH_RESUME && run(w, STEP_PROMOTE) == SWITCH_DONE;
    for (int attempt = 1;; attempt++) {
        w->freeze_ms = w->n_changed = 0;
        result = prepare(w);
        if (result == SWITCH_DONE) result = freeze_and_verify(w);
        if (result == SWITCH_DONE) return run(w, STEP_PROMOTE) == SWITCH_DONE;
        const bool restarts = result == SWITCH_RESTART && attempt < ATTEMPTS_MAX && !has_signal;
        has_signal = 0; /* Only another signal ends the retries of the undo. */
        if (run_until(w, STEP_UNDO, clock_ms() + max_u64(w->timeout_ms, CALL_TIMEOUT_MS)) !=
            SWITCH_DONE)
            return false;
        print_problem("%s%s", w->freeze_ms != 0 ? "switch undone" : "nothing was switched",
                      restarts                   ? "; trying again"
                      : result == SWITCH_RESTART ? "; run --switch again"
                                                 : "");
        if (!restarts) return false;
    }
}
