/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit import --switch` and `--rollback` with the steps of switch_steps.h.
 *
 * The switch:
 *   1. Wait until the import is close behind the source, so that the pause will be short.
 *   2. Pause the source's writers, and wait until its offset is committed in sennit.
 *   3. Freeze the source, and read its offset again. The pause may have ended early, so
 *      only this offset is final. If sennit does not reach it, unfreeze the source.
 *   4. Make sennit writable, and end the pause. The waiting writers get READONLY.
 *
 * The rollback makes sennit read-only, checks that no client has written to sennit, and
 * unfreezes the source.
 *
 * Both commands make one side read-only before they make the other side writable. Wherever
 * a command is interrupted, at most one side is writable, and either command can be run
 * next. Neither command stores any state of its own. */
#include <signal.h>
#include <stdio.h>

#include "cli/migrate/import.h"
#include "cli/migrate/switch_steps.h"

enum {
    POLL_MS = 2,
    CLOSE_BEHIND_MS = 250,   /* The largest lag at which step 1 ends. */
    CATCH_UP_MAX_MS = 30000, /* The limit for step 1. */
    PAUSED_MAX_MS = 5000,    /* The limit for step 2. */
    FROZEN_MAX_MS = 250,     /* The limit for step 3. */
    ATTEMPTS = 3,
};

enum wait_result { WAIT_REACHED = 1, WAIT_TIMED_OUT, WAIT_FAILED };
enum attempt_result { ATTEMPT_DONE = 1, ATTEMPT_UNDONE, ATTEMPT_FAILED };

#define RUN_AGAIN "run --switch again to finish the switch, or --rollback to undo it"

static volatile sig_atomic_t is_interrupted;

static void note_signal(int number)
{
    (void)number;
    is_interrupted = 1;
}

/* Lets the first SIGINT or SIGTERM undo the switch, so that no writer stays paused. */
static void catch_signals(void)
{
    const struct sigaction action = {.sa_handler = note_signal,
                                     .sa_flags = (int)(SA_RESETHAND | SA_RESTART)};

    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
}

/* ---- the rollback ---- */

static bool refuse_rollback(const struct switch_session *s)
{
    problem("cannot roll back: sennit has accepted writes that %s does not have; to move "
            "back, stop the writers, run `sennit export dump.rdb`, and start Redis with "
            "that file",
            s->masters->source.address);
    return false;
}

static bool roll_back(struct switch_session *s)
{
    bool written;

    /* The first check spares the clients of sennit a needless READONLY. */
    if (!switch_was_written(s, &written)) return false;
    if (written) return refuse_rollback(s);
    if (switch_demote(s) && switch_was_written(s, &written)) {
        if (written && switch_promote(s)) return refuse_rollback(s);
        if (!written && switch_unfreeze(s)) return true;
    }
    problem("the rollback is incomplete, and both sides may be read-only; run --rollback "
            "again, or --switch to make sennit writable");
    return false;
}

/* Checks that sennit has loaded the data of each master, and that each is the right one. */
static bool check_masters(const struct switch_session *s)
{
    for (const struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++) {
        const char *address = m->source.address;
        if (m->position.phase == PHASE_NONE)
            problem("sennit does not follow %s; first run `sennit import --from %s "
                    "--follow`",
                    address, address);
        else if (m->position.phase == PHASE_LOADING)
            problem("the snapshot of %s is not loaded yet; wait until --follow reports "
                    "'following'",
                    address);
        else if (m->info.is_replica && !switch_is_replica_of_sennit(s, m))
            problem("%s is a replica of another server; give --from the master", address);
        else
            continue;
        return false;
    }
    return true;
}

int rollback_main(const struct import_options *options)
{
    struct switch_session s;
    const bool good = switch_open(&s, options) && check_masters(&s) && roll_back(&s);

    if (good && options->json)
        printf("{\"state\":\"rolled back\"}\n");
    else if (good)
        printf("rolled back: %s accepts writes, and sennit is read-only\n"
               "To prepare another switch, run the import with --follow again.\n",
               s.masters->source.address);
    switch_close(&s);
    return good ? 0 : 1;
}

/* ---- the switch ---- */

/* Reads the masters' offsets, and waits until sennit has committed them. */
static enum wait_result wait_for_offsets(struct switch_session *s, uint64_t limit_ms)
{
    const uint64_t end_ms = clock_ms() + limit_ms;

    if (!switch_read_sources(s)) return WAIT_FAILED;
    for (;; sleep_ms(POLL_MS)) {
        if (!switch_read_positions(s)) return WAIT_FAILED;
        if (is_interrupted) {
            problem("the switch was interrupted");
            return WAIT_FAILED;
        }
        if (clock_ms() > end_ms) return WAIT_TIMED_OUT;
        if (switch_find_lagging(s) == NULL) return WAIT_REACHED;
    }
}

static void report_lag(const struct switch_session *s)
{
    const struct switch_master *m = switch_find_lagging(s);

    if (m == NULL)
        problem("sennit replies too slowly for a short pause; see `sennit status`");
    else if (strcmp(m->position.id, m->info.id) != 0)
        problem("sennit does not have the current replication history of %s; check that "
                "the import with --follow is running for this server",
                m->source.address);
    else
        problem("sennit is still %llu bytes behind %s; check that the import with "
                "--follow is running and keeps up",
                (unsigned long long)(m->info.offset - m->position.offset), m->source.address);
}

/* Performs step 1. */
static bool wait_until_close_behind(struct switch_session *s)
{
    const uint64_t end_ms = clock_ms() + CATCH_UP_MAX_MS;
    enum wait_result result;

    do
        result = wait_for_offsets(s, CLOSE_BEHIND_MS);
    while (result == WAIT_TIMED_OUT && clock_ms() < end_ms);
    if (result == WAIT_TIMED_OUT) report_lag(s);
    return result == WAIT_REACHED;
}

/* Performs step 2. */
static bool pause_writers(struct switch_session *s)
{
    const enum wait_result result = switch_pause(s) ? wait_for_offsets(s, PAUSED_MAX_MS)
                                                    : WAIT_FAILED;

    if (result == WAIT_TIMED_OUT) report_lag(s);
    return result == WAIT_REACHED;
}

/* Performs the check of step 3. */
static enum wait_result verify_frozen(struct switch_session *s)
{
    const enum wait_result result = wait_for_offsets(s, FROZEN_MAX_MS);

    if (result == WAIT_FAILED || s->is_cluster || s->masters->info.is_read_only) return result;
    problem("%s accepts writes as a replica; run CONFIG SET replica-read-only yes there",
            s->masters->source.address);
    return WAIT_FAILED;
}

/* Makes the source writable after a failed attempt. If an earlier run may have frozen the
 * source, that run may also have made some of sennit's keyspaces writable. */
static bool undo(struct switch_session *s, bool was_frozen)
{
    if (was_frozen || s->is_cluster) {
        if (!roll_back(s)) return false;
    } else if (!switch_unfreeze(s)) {
        problem("the switch is incomplete, and both sides may be read-only; " RUN_AGAIN);
        return false;
    }
    problem("switch undone: the source accepts writes, and sennit is read-only");
    return true;
}

/* Performs step 4. */
static bool enable_sennit(struct switch_session *s)
{
    const bool is_promoted = switch_promote(s);
    const bool is_released = s->is_cluster || switch_unpause(s);

    if (!is_promoted)
        problem("the switch is incomplete, and both sides may be read-only; " RUN_AGAIN);
    else if (!is_released)
        problem("sennit accepts writes, but the source's writers may wait for 30 seconds; "
                "run --switch again to release them");
    return is_promoted && is_released;
}

static enum attempt_result attempt_switch(struct switch_session *s, uint64_t *paused_ms)
{
    const bool was_frozen = s->masters->info.is_replica;
    bool written = false;

    /* A write to sennit proves that an earlier run has passed step 3. */
    if ((was_frozen || s->is_cluster) && !switch_was_written(s, &written)) return ATTEMPT_FAILED;
    if (written) return switch_freeze(s) && enable_sennit(s) ? ATTEMPT_DONE : ATTEMPT_FAILED;
    if (!was_frozen && !wait_until_close_behind(s)) return ATTEMPT_FAILED;

    const uint64_t begun_ms = clock_ms();
    const bool is_paused = was_frozen || pause_writers(s);
    if (!is_paused && !s->is_cluster) {
        switch_unpause(s);
        problem("nothing was switched; run --switch again");
        return ATTEMPT_FAILED;
    }
    const enum wait_result result = was_frozen || (is_paused && switch_freeze(s)) ? verify_frozen(s)
                                                                                  : WAIT_FAILED;
    if (result != WAIT_REACHED)
        return undo(s, was_frozen) && result == WAIT_TIMED_OUT ? ATTEMPT_UNDONE : ATTEMPT_FAILED;
    if (!enable_sennit(s)) return ATTEMPT_FAILED;
    *paused_ms = clock_ms() - begun_ms;
    return ATTEMPT_DONE;
}

/* Finishes a switch that has already made sennit writable. */
static bool confirm_switch(struct switch_session *s)
{
    const struct switch_master *m = s->masters;

    if (s->is_cluster) return switch_freeze(s);
    if (m->info.is_read_only) return enable_sennit(s);
    problem("the switch has already happened, but %s accepts writes, which sennit does "
            "not receive; stop that server, or run --rollback to make sennit read-only",
            m->source.address);
    return false;
}

static bool run_switch(struct switch_session *s, uint64_t *paused_ms)
{
    if (s->masters->position.phase == PHASE_PROMOTED) return confirm_switch(s);
    if (!source_check_sentinels(&s->masters->source)) return source_report(&s->masters->source);
    catch_signals();
    /* A PING of the source can arrive too late for step 3, so one attempt is not enough. */
    for (int i = 0; i < ATTEMPTS; i++) {
        const enum attempt_result result = attempt_switch(s, paused_ms);
        if (result != ATTEMPT_UNDONE) return result == ATTEMPT_DONE;
        if (!switch_read_sources(s)) return false;
    }
    problem("in %d attempts, sennit did not receive the source's last commands in time; "
            "run --switch again",
            ATTEMPTS);
    return false;
}

int switch_main(const struct import_options *options)
{
    struct switch_session s;
    uint64_t paused_ms = 0;
    const bool good = switch_open(&s, options) && check_masters(&s) && run_switch(&s, &paused_ms);

    if (good && options->json)
        printf("{\"state\":\"switched\",\"paused_ms\":%llu}\n", (unsigned long long)paused_ms);
    else if (good)
        printf("switched: sennit accepts writes; writers were paused for %llu ms\n"
               "%s\n"
               "Move the clients to sennit, then stop Redis: after a restart, Redis would "
               "accept writes.\n",
               (unsigned long long)paused_ms,
               s.is_cluster ? "Writes to the Redis Cluster now wait indefinitely."
                            : "Writes to Redis now get the error READONLY.");
    switch_close(&s);
    return good ? 0 : 1;
}
