/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit import --rollback`, and the steps of `--switch` (libclient/switchover.h).
 * switch/scan_switch.c has the steps that differ without PSYNC.
 *
 * With PSYNC, sennit has every write when it has committed the source's offset. The switch drains
 * and compares twice. The first time, the writers are only paused, which is easy to undo. The pause
 * may end early, so only the offset of the frozen source is final. After the promotion, the pause
 * ends, and the waiting writers get READONLY.
 *
 * The rollback makes sennit read-only, checks that no client has written to sennit, and
 * unfreezes the source. Wherever either command is interrupted, either can be run next. The only
 * stored state is a record that the promotion has begun (apply_record_switch()). */
#include <stdio.h>

#include "libclient/output/json_print.h"
#include "libclient/report.h"
#include "migrate/import.h"
#include "migrate/scan/scan.h"
#include "migrate/switch/switch_check.h"

enum {
    POLL_MS = 2,
    LAG_MAX_MS = 250,
    CATCH_UP_MAX_MS = 30000,
    PAUSED_MAX_MS = 5000,
};

#define SWITCH_INCOMPLETE                                                                          \
    "the switch is incomplete, and both sides may be read-only; run --switch again to finish the " \
    "switch, or --rollback to undo it"

/* ---- the rollback ---- */

static bool refuse_rollback(const struct switch_session *s)
{
    return print_failure(
        "cannot roll back: sennit has accepted writes that %s does not have; to move "
        "back, stop the writers, run `sennit export dump.rdb`, and start Redis with "
        "that file",
        s->masters->source.address);
}

static bool roll_back(struct switch_session *s)
{
    bool written;

    /* Check for client writes before making sennit read-only, so that a refused rollback causes no
     * READONLY errors for sennit's clients. */
    if (!switch_check_client_writes(s, &written)) return false;
    if (written) return refuse_rollback(s);
    if (switch_demote_sennit(s) && switch_check_client_writes(s, &written)) {
        if (written && switch_promote_sennit(s)) return refuse_rollback(s);
        if (!written && switch_forget(s) && switch_unfreeze_masters(s)) return true;
    }
    return print_failure(
        "the rollback is incomplete, and both sides may be read-only; run --rollback "
        "again, or --switch to make sennit writable");
}

/* Checks that sennit has loaded the data of each master, and that no master is a replica of a
 * server other than sennit. */
static bool check_masters(const struct switch_session *s)
{
    for (const struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++) {
        const char *address = m->source.address;
        if (m->position.phase == APPLY_PHASE_NONE)
            print_problem("sennit does not follow %s; first run `sennit import --from %s "
                          "--follow`",
                          address, address);
        else if (m->position.phase == APPLY_PHASE_LOADING)
            print_problem("the snapshot of %s is not loaded yet; wait until --follow reports "
                          "'following'",
                          address);
        else if (m->info.is_replica && !switch_is_replica_of_sennit(s, m))
            print_problem("%s is a replica of another server; give --from the master", address);
        else
            continue;
        return false;
    }
    return true;
}

int import_rollback_main(const struct import_options *options)
{
    struct switch_session s;
    const bool ok = switch_open(&s, options) && check_masters(&s) && roll_back(&s);

    if (ok && options->json) {
        struct buf doc = json_begin_object();
        json_add_str(&doc, "state", "rolled back");
        json_print_object(&doc);
    } else if (ok) {
        printf("rolled back: %s accepts writes, and sennit is read-only\n"
               "To prepare another switch, run the import with --follow again.\n",
               s.masters->source.address);
    }
    switch_close(&s);
    return ok ? 0 : 1;
}

/* ---- the switch with PSYNC ---- */

/* Reads the masters' offsets. Returns `if_late` unless sennit soon commits those offsets. */
static enum switch_result wait_for_offsets(struct switch_session *s, enum switch_result if_late)
{
    const uint64_t deadline_ms = clock_ms() + LAG_MAX_MS;
    const struct switch_master *m;

    if (!switch_read_master_info(s)) return SWITCH_FAILED;
    for (;; sleep_ms(POLL_MS)) {
        if (!switch_read_positions(s)) return SWITCH_FAILED;
        m = switch_find_lagging_master(s);
        if (clock_ms() > deadline_ms) break;
        if (m == NULL) return SWITCH_DONE;
    }
    if (m == NULL)
        return switchover_explain(
            &s->driver, if_late,
            "sennit replies too slowly for a short pause; see `sennit status`");
    if (strcmp(m->position.replication_id, m->info.replication_id) != 0)
        return switchover_explain(&s->driver, if_late,
                                  "sennit does not have the current replication history of %s; "
                                  "check that the import with --follow is running for this server",
                                  m->source.address);
    return switchover_explain(&s->driver, if_late,
                              "sennit is still %llu bytes behind %s; check that the import with "
                              "--follow is running and keeps up",
                              (unsigned long long)(m->info.offset - m->position.offset),
                              m->source.address);
}

static enum switch_result inspect_source(struct switch_session *s)
{
    struct switch_master *m = s->masters;
    bool is_final = m->position.phase == APPLY_PHASE_PROMOTED;

    if (is_final && !s->is_cluster) {
        if (m->info.is_read_only) return SWITCH_RESUME;
        return switchover_explain(&s->driver, SWITCH_FAILED,
                                  "the switch has already happened, but %s accepts writes, which "
                                  "sennit does not receive; stop that server, or run --rollback to "
                                  "make sennit read-only",
                                  m->source.address);
    }
    s->is_frozen = m->info.is_replica;
    if (!is_final) {
        if (s->options->sentinel_master == NULL && !source_check_no_sentinel(&m->source))
            return switch_done_if(source_print_error(&m->source));
        /* If a client has written to sennit, an earlier run has verified the final offset. */
        if (!switch_check_nodes(s) || (s->has_begun && (s->is_frozen || s->is_cluster) &&
                                       !switch_check_client_writes(s, &is_final)))
            return SWITCH_FAILED;
    }
    return !is_final ? SWITCH_DONE : switch_freeze_masters(s) ? SWITCH_RESUME : SWITCH_FAILED;
}

/* Pauses the writers in the first round, and freezes the source in the second. */
static bool stop_writers(struct switch_session *s)
{
    if (s->is_frozen) return true;
    s->is_frozen = s->is_paused;
    s->is_paused = true;
    return s->is_frozen ? switch_freeze_masters(s) : switch_pause_writers(s);
}

static enum switch_result confirm_frozen(struct switch_session *s)
{
    if (!s->is_frozen) return switch_check_slots(s) ? SWITCH_REPEAT : SWITCH_FAILED;
    /* STEP_CHECK has checked each master, so a newer forced failover affects all of them. */
    if (!switch_check_no_lost_writes(s, 1)) return SWITCH_FAILED;
    if (s->is_cluster || s->masters->info.is_read_only) return SWITCH_DONE;
    return switchover_explain(
        &s->driver, SWITCH_FAILED,
        "%s accepts writes as a replica; run CONFIG SET replica-read-only yes there",
        s->masters->source.address);
}

/* Before STEP_FREEZE, `is_frozen` means that an earlier run has frozen the source. */
static enum switch_result run_psync_step(struct switch_check *k, enum switch_step step)
{
    struct switch_session *s = k->session;

    switch ((int)step) {
    case STEP_INSPECT: return inspect_source(s);
    case STEP_CATCH_UP:
        if (s->is_frozen) return SWITCH_DONE;
        return switch_check_slots(s) ? wait_for_offsets(s, SWITCH_PENDING) : SWITCH_FAILED;
    case STEP_COMPARE_ALL: return s->is_frozen ? SWITCH_DONE : switch_check_begin(k);
    case STEP_FREEZE: return switch_done_if(stop_writers(s));
    /* A frozen source sends nothing more, and a replication PING may have advanced its offset. */
    case STEP_DRAIN: return wait_for_offsets(s, s->is_frozen ? SWITCH_RESTART : SWITCH_PENDING);
    case STEP_CONFIRM: return confirm_frozen(s);
    }
    return switch_promote(s);
}

/* ---- the switch with either method ---- */

bool switch_undo(struct switch_session *s)
{
    /* Only a standalone source with PSYNC shows whether an earlier run has frozen it. */
    if (!s->is_frozen && !s->is_cluster && !s->is_scanned)
        return !s->is_paused || switch_unpause_writers(s);
    if (!(s->has_begun ? roll_back(s) : switch_unfreeze_masters(s)))
        return !s->has_begun && print_failure(SWITCH_INCOMPLETE);
    print_problem("the source accepts writes, and sennit is read-only%s",
                  s->has_begun ? "; check that the import with --follow is still running" : "");
    s->has_begun = false;
    return true;
}

enum switch_result switch_promote(struct switch_session *s)
{
    const bool is_promoted = switch_promote_sennit(s);
    const bool is_released = s->is_cluster || s->is_scanned || switch_unpause_writers(s);

    if (is_promoted && is_released) return SWITCH_DONE;
    return switchover_explain(&s->driver, SWITCH_FAILED, "%s",
                              is_promoted
                                  ? "sennit accepts writes, but the source's writers may "
                                    "wait for 30 seconds; run --switch again to release them"
                                  : SWITCH_INCOMPLETE);
}

/* Fails if sennit is writable although nobody has switched. Older releases stored no record, but
 * only a switch makes the source a replica of sennit. */
static bool check_no_other_promotion(struct switch_session *s)
{
    const struct switch_master *m = s->masters;

    return m->position.phase != APPLY_PHASE_PROMOTED || s->has_begun ||
           (!s->is_scanned && switch_is_replica_of_sennit(s, m)) ||
           print_failure("sennit was made writable without --switch, and may lack writes of %s; "
                         "start the import again with --follow and --overwrite",
                         m->source.address);
}

static enum switch_result run_step(void *context, enum switch_step step)
{
    struct switch_check *k = context;
    struct switch_session *s = k->session;

    if (step == STEP_CHECK) return switch_done_if(switch_check_sennit(s));
    if (step == STEP_COMPARE_CHANGES) return switch_check_continue(k);
    if (step != STEP_UNDO)
        return s->is_scanned ? scan_switch_step(k, step) : run_psync_step(k, step);
    const bool ok = switch_undo(s);
    s->is_paused = s->is_frozen = false;
    switch_check_close(k);
    return switch_done_if(ok);
}

static void print_result(const struct switch_session *s, const struct switch_check *k)
{
    const bool has_paused = s->driver.freeze_ms != 0 && s->is_frozen;
    const uint64_t paused_ms = has_paused ? clock_ms() - s->driver.freeze_ms : 0;

    if (s->options->json) {
        struct buf doc = json_begin_object();
        json_add_str(&doc, "state", "switched");
        json_add_uint(&doc, "paused_ms", paused_ms);
        if (s->is_scanned) json_add_str(&doc, "method", "scan");
        if (s->is_scanned) json_add_bool(&doc, "source_read_only", s->is_frozen);
        switch_check_report(k, &doc);
        json_print_object(&doc);
        return;
    }
    switch_check_report(k, NULL);
    if (s->is_scanned)
        printf(
            "switched: sennit accepts writes\n%s\nMove the clients to sennit, then stop Redis.\n",
            s->is_frozen ? "Writes to Redis now get the error READONLY, until Redis restarts."
                         : "Weaker than with PSYNC: Redis still accepts writes, and sennit does "
                           "not receive them.");
    else
        printf("switched: sennit accepts writes; writers were paused for %llu ms\n%s\n"
               "Move the clients to sennit, then stop Redis: after a restart, Redis would "
               "accept writes.\n",
               (unsigned long long)paused_ms,
               s->is_cluster ? "Writes to the Redis Cluster now wait indefinitely."
                             : "Writes to Redis now get the error READONLY.");
}

int import_switch_main(const struct import_options *options)
{
    struct switch_session s;
    struct switch_check k = {.session = &s};
    bool ok = switch_open(&s, options) && check_masters(&s) && switch_check_begun(&s) &&
              check_no_other_promotion(&s);

    s.driver = (struct switchover){.run_step = run_step,
                                   .context = &k,
                                   .catch_up_timeout_ms = CATCH_UP_MAX_MS,
                                   .timeout_ms = PAUSED_MAX_MS,
                                   .skips_comparison = options->skips_comparison};
    /* An earlier run may have frozen the source, so an interrupted comparison needs an undo too. */
    switchover_catch_signals();
    ok = ok && switchover_run(&s.driver);
    if (ok) print_result(&s, &k);
    switch_check_close(&k);
    switch_close(&s);
    return ok ? 0 : 1;
}
