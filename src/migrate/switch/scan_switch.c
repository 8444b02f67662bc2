/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the steps of `sennit import --switch` (libclient/switchover.h) without PSYNC. No
 * offset shows that sennit has every write, so the switch relies on its comparison.
 *
 * The source is frozen with REPLICAOF, if that is allowed and safe. Otherwise the operator must
 * have stopped the writers. The source's count of writes must then stay the same from the start of
 * STEP_DRAIN until sennit is writable. */

#include "libclient/report.h"
#include "migrate/apply/apply.h"
#include "migrate/apply/scan_position.h"
#include "migrate/scan/scan.h"
#include "migrate/switch/switch_check.h"

enum { QUIET_MIN_MS = 1000 }; /* A writable source must have no writes for at least this time. */

static bool wait_for_import(struct switch_session *s)
{
    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++) {
        if (!position_is_scan(&m->position)) continue;
        const enum round_wait result = position_wait_for_round(m->applier,
                                                               switchover_is_interrupted);
        if (result == ROUND_FAILED) print_problem("%s", apply_error(m->applier));
        if (result == ROUND_STALLED && !switchover_is_interrupted())
            print_problem("the import of %s makes no progress; check that the import with --follow "
                          "is running",
                          m->source.address);
        if (result != ROUND_COMPLETE) return false;
    }
    return true;
}

/* Reads each master's state, and checks that sennit follows that master. */
static bool read_states(struct switch_session *s)
{
    if (!switch_read_positions(s)) return false;
    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++) {
        const struct scan_position p = position_parse(&m->position);
        if (!inspect_read_state(&m->source, &m->state) ||
            !position_check_server(&p, &m->state.identity, &m->source))
            return source_print_error(&m->source);
    }
    return true;
}

/* Sentinel would replace a master that has become a replica, unless --from-sentinel has suspended
 * failovers. A Redis Cluster forbids REPLICAOF. A refusal is no error, because check_no_writes()
 * detects writes. */
static bool try_to_freeze(struct switch_session *s)
{
    struct switch_master *m = s->masters;

    s->is_paused = true;
    if (!s->is_cluster && s->is_fenced && !m->info.is_replica &&
        (s->options->sentinel_master != NULL || source_check_no_sentinel(&m->source)) &&
        !switch_send_replicaof(s) && !m->source.is_permanent)
        return source_print_error(&m->source);
    if (!switch_read_master_info(s)) return false;
    s->is_frozen = m->info.is_replica && m->info.is_read_only;
    print_note("%s", s->is_frozen
                         ? "the source is now read-only"
                         : "the source cannot be made read-only, so its writers must be stopped");
    if (!s->is_frozen && m->state.n_unsaved_writes < 0)
        print_warning("INFO lacks rdb_changes_since_last_save, so only the comparison can show "
                      "that the source still changes");
    return true;
}

/* Returns SWITCH_REPEAT if a save has reset a count of writes, or unless `is_conclusive`. */
static enum switch_result check_no_writes(struct switch_session *s, bool is_conclusive)
{
    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++) {
        struct server_state now;
        if (!inspect_read_state(&m->source, &now))
            return switch_done_if(source_print_error(&m->source));
        if (s->is_frozen) continue;
        if (now.saves != m->state.saves)
            is_conclusive = false;
        else if (now.n_unsaved_writes != m->state.n_unsaved_writes)
            return switch_done_if(print_failure(
                "%s still changes; stop all clients that write to it, and run --switch again",
                m->source.address));
    }
    return is_conclusive ? SWITCH_DONE
                         : switchover_explain(&s->driver, SWITCH_REPEAT,
                                              "the source keeps changing or saving its data; stop "
                                              "all writers, and run --switch again");
}

/* Checks for writes before the comparison too, because that may take long. */
static enum switch_result drain(struct switch_session *s)
{
    if (!read_states(s)) return SWITCH_FAILED;
    const uint64_t quiet_end_ms = clock_ms() + (s->is_frozen ? 0 : QUIET_MIN_MS);
    if (!wait_for_import(s)) return SWITCH_FAILED;
    const uint64_t now = clock_ms();
    if (now < quiet_end_ms) sleep_ms((unsigned)(quiet_end_ms - now));
    return check_no_writes(s, true);
}

static enum switch_result confirm(struct switch_session *s, const struct switch_check *k)
{
    const enum switch_result result = check_no_writes(s, !switch_check_is_outdated(k) &&
                                                             s->driver.n_changed == 0);

    return result == SWITCH_DONE ? switch_done_if(switch_check_slots(s) && switch_check_sennit(s))
                                 : result;
}

/* Rolls back if a write has reached the source during the promotion. */
static enum switch_result promote(struct switch_session *s)
{
    const enum switch_result result = switch_promote(s);

    if (result != SWITCH_DONE || !s->is_paused || check_no_writes(s, true) == SWITCH_DONE)
        return result;
    s->has_begun = true;
    (void)switch_undo(s);
    return SWITCH_FAILED;
}

static enum switch_result inspect(struct switch_session *s)
{
    const struct switch_master *m = s->masters;
    bool is_final = m->position.phase == APPLY_PHASE_PROMOTED;

    /* An earlier run may have made some keyspaces writable, which the import cannot write to. */
    if (s->has_begun && !is_final &&
        (!switch_check_client_writes(s, &is_final) ||
         (!is_final && !(switch_demote_sennit(s) && switch_check_client_writes(s, &is_final)))))
        return SWITCH_FAILED;
    if (!is_final) return SWITCH_DONE;
    print_warning("the switch has already happened; later writes to the source are not in sennit");
    s->is_frozen = m->info.is_replica && m->info.is_read_only;
    return SWITCH_RESUME;
}

enum switch_result scan_switch_step(struct switch_check *k, enum switch_step step)
{
    struct switch_session *s = k->session;

    switch ((int)step) {
    case STEP_INSPECT: return inspect(s);
    case STEP_CATCH_UP:
        /* A round may read all keys, and the first one has shown that the import is running. */
        return switch_done_if((k->masters != NULL || (read_states(s) && wait_for_import(s))) &&
                              switch_check_slots(s));
    case STEP_COMPARE_ALL: return switch_check_begin(k);
    case STEP_FREEZE: return switch_done_if(s->is_paused || try_to_freeze(s));
    case STEP_DRAIN: return drain(s);
    case STEP_CONFIRM: return confirm(s, k);
    }
    return promote(s);
}
