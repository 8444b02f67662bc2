/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit import --follow` without PSYNC: loads a first copy, and then runs rounds
 * (round.h) until the switch or a signal.
 *
 * A restarted import does not know what its predecessor has written. It keeps sennit's keys, and
 * its first pass writes all keys again. */
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

#include "backup/key_loader/load.h"
#include "libclient/output/json_print.h"
#include "libclient/output/units.h"
#include "libclient/report.h"
#include "migrate/scan/round.h"

enum {
    RETRY_PAUSE_MS = 500,
    LOSS_CHECK_MS = 2000,
    JSON_INTERVAL_MS = 1000,
    TEXT_INTERVAL_MS = 10000,
    CLAIM_ATTEMPTS_MAX = 100,
};

enum follow_step {
    STEP_CONTINUE = 1,
    STEP_RELOAD,   /* sennit may have lost writes, so the import starts over. */
    STEP_SWITCHED, /* --switch has compared the data and has made sennit writable. */
    STEP_STOPPED,  /* A signal has arrived, and a last round is complete. */
    STEP_REPLACED, /* Another import has taken over, including the source's setting. */
    STEP_FAILED,
};

struct live_scan {
    struct scan_follower follower; /* Must be the first field. */
    uint64_t copied_until_ms;      /* The start of the last complete round, or 0. */
    uint64_t loss_checked_ms, shown_ms, shown_keys;
    const char *shown_state;
    char logged_error[SOURCE_ERROR_MAX];
};

/* With --all-masters, the parent forwards each signal, which may also have reached this process
 * directly. So the two kinds are counted separately, and the larger count applies. */
static volatile sig_atomic_t n_signals, n_signals_by_sender[2];

static void count_signal(int number, siginfo_t *info, void *unused)
{
    const int n = ++n_signals_by_sender[info->si_pid == getppid()];

    (void)number;
    (void)unused;
    if (n > n_signals) n_signals = n;
}

static void catch_signals(bool catches)
{
    struct sigaction action = {.sa_handler = SIG_DFL};

    if (catches)
        action = (struct sigaction){.sa_sigaction = count_signal,
                                    .sa_flags = SA_RESTART | SA_SIGINFO};
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
}

/* ---- progress ---- */

/* The object has all fields of follow_report.h. Those about the replication stream are 0. */
static void print_progress_json(const struct live_scan *l, uint64_t lag_ms, double keys_per_s)
{
    struct buf doc = json_begin_object();

    json_add_str(&doc, "state", l->shown_state);
    json_add_uint(&doc, "snapshot_bytes", 0);
    json_add_uint(&doc, "offset", 0);
    json_add_uint(&doc, "lag_bytes", 0);
    json_add_uint(&doc, "lag_ms", lag_ms);
    json_add_fixed(&doc, "commands_per_second", 0, keys_per_s);
    json_add_str(&doc, "method", "scan");
    json_add_bool(&doc, "repeats_passes", l->follower.missing_events != NULL);
    json_print_object(&doc);
}

static void show_progress(struct live_scan *l)
{
    const struct scan_import *s = l->follower.import;
    const uint64_t now = clock_ms(), elapsed_ms = now - l->shown_ms;
    const uint64_t lag_ms = l->copied_until_ms != 0 ? now - l->copied_until_ms : 0;
    const bool is_connected = s->fetcher.source.is_open;
    const char *state = !is_connected             ? "connecting"
                        : l->copied_until_ms == 0 ? "scanning"
                                                  : "following";
    char lag[UNIT_TEXT_MAX], rate[UNIT_TEXT_MAX];

    job_reporter_update(s->reporter, is_connected, l->copied_until_ms != 0 ? (int64_t)lag_ms : -1);
    if (l->shown_state != NULL && strcmp(state, l->shown_state) == 0 &&
        elapsed_ms < (s->options->json ? JSON_INTERVAL_MS : TEXT_INTERVAL_MS))
        return;
    const uint64_t n_keys = l->follower.copier.n_keys;
    const double keys_per_s = (double)(n_keys - l->shown_keys) * 1000 / (double)(elapsed_ms + 1);
    l->shown_state = state;
    l->shown_ms = now;
    l->shown_keys = n_keys;
    if (s->options->json)
        print_progress_json(l, lag_ms, keys_per_s);
    else if (l->copied_until_ms == 0)
        printf("%s: keys written %s\n", state, format_human_rate(keys_per_s, rate));
    else
        printf("%s: lag %s, keys written %s\n", state, format_human_duration(lag_ms, lag),
               format_human_rate(keys_per_s, rate));
    fflush(stdout);
}

/* A second signal abandons the last round. */
static bool on_progress(struct scan_follower *f)
{
    show_progress((struct live_scan *)f);
    return n_signals < 2;
}

/* ---- starting ---- */

static enum follow_step fail_with_applier_error(const struct scan_follower *f)
{
    print_problem("%s", f->copier.error[0] != 0 ? f->copier.error : apply_error(f->copier.applier));
    return STEP_FAILED;
}

/* Continues from the stored position. Advancing that position stops any other import. */
static enum follow_step claim_position(struct scan_follower *f)
{
    struct copier *c = &f->copier;
    struct import_position stored;

    for (int i = 0; i < CLAIM_ATTEMPTS_MAX; i++) {
        if ((c->result = apply_read_position(c->applier, &stored)) != APPLY_OK) break;
        if (stored.phase == APPLY_PHASE_LOADING) return STEP_REPLACED;
        f->position = position_parse(&stored);
        if (copy_take_over(c, &stored) || c->result != APPLY_POSITION_MOVED) break;
    }
    f->needs_pass = true;
    return c->result == APPLY_OK ? STEP_CONTINUE : fail_with_applier_error(f);
}

/* Restores notify-keyspace-events. Uses a new connection, because the old one may have failed. */
static void restore_setting(struct scan_follower *f)
{
    struct fetcher *fetcher = &f->import->fetcher;
    char text[EVENT_FLAGS_TEXT_MAX];
    struct server_state state;

    events_close(&f->events);
    if (!f->position.has_changed_setting) return;
    events_format_flags(f->position.original_setting, text);
    f->position.has_changed_setting = false;
    if (!fetch_connect(fetcher) || !inspect_read_state(&fetcher->source, &state) ||
        (state.identity.run_id == f->position.run_id &&
         !events_restore(&fetcher->source, f->position.original_setting)))
        print_note("warning: cannot restore the source's setting; execute CONFIG SET "
                   "notify-keyspace-events '%s' there: %s",
                   text, fetcher->source.error);
    else if (f->copier.result == APPLY_OK)
        round_store_position(f);
}

/* Replaces sennit's keys. Unless `required` is NULL, the source must match that position. */
static enum follow_step load_first_copy(struct scan_follower *f,
                                        const struct scan_position *required)
{
    struct scan_import *s = f->import;
    char id[REPLICATION_ID_TEXT_MAX];
    struct server_identity server;
    struct import_result result;

    /* The new position will not contain the original setting. */
    restore_setting(f);
    catch_signals(false);
    source_close(&s->fetcher.source);
    if (!scan_load_snapshot(s, required, &server, &result)) return STEP_FAILED;
    f->history = (struct history){0};
    import_print_result(s->options, &result);
    fflush(stdout);
    position_format(
        &(struct scan_position){.run_id = server.run_id, .replication_id = server.replication_id},
        id);
    if (apply_end_snapshot(s->applier, id, 0, 0) != APPLY_OK) return fail_with_applier_error(f);
    return claim_position(f);
}

static enum follow_step start_following(struct scan_follower *f)
{
    const struct scan_import *s = f->import;
    struct import_position stored;

    if (apply_read_position(s->applier, &stored) != APPLY_OK) return fail_with_applier_error(f);
    if (stored.phase == APPLY_PHASE_PROMOTED && !s->options->overwrite) {
        if (apply_confirm_switch(s->applier) == APPLY_FAILED) return fail_with_applier_error(f);
        print_problem("the switch has already happened; use --rollback to undo the switch, or "
                      "add --overwrite to delete sennit's keys and start again");
        return STEP_FAILED;
    }
    if (s->fetcher.info.is_cluster && apply_use_slot_layout(s->applier, s->slot_layout) != APPLY_OK)
        return fail_with_applier_error(f);
    print_note("weaker than with PSYNC: sennit receives the current value of each changed key, and "
               "not each write; until the writers stop, sennit can show writes out of order or a "
               "part of a transaction; published messages are not forwarded; the writers must stop "
               "for as long as --switch needs to compare all keys");
    if (s->fetcher.info.run_id[0] == 0 && s->fetcher.info.replication_id[0] == 0)
        print_note(
            "warning: INFO has neither run_id nor master_replid; if the source restarts "
            "without its data while no import runs, the next import deletes sennit's keys too");
    if (stored.phase == APPLY_PHASE_FOLLOWING && !s->options->overwrite) return claim_position(f);
    f->position = position_parse(&stored);
    return load_first_copy(f, NULL);
}

/* ---- following ---- */

static enum follow_step check_lost_writes(struct live_scan *l)
{
    struct scan_follower *f = &l->follower;
    bool is_lost;

    l->loss_checked_ms = clock_ms();
    if (apply_check_lost_writes(f->copier.applier, &is_lost) != APPLY_OK)
        return fail_with_applier_error(f);
    return is_lost ? STEP_RELOAD : STEP_CONTINUE;
}

static enum follow_step handle_copier_failure(struct live_scan *l)
{
    struct scan_follower *f = &l->follower;

    if (f->copier.result == APPLY_POSITION_MOVED) {
        const enum follow_step step = check_lost_writes(l);
        return step == STEP_CONTINUE ? STEP_REPLACED : step;
    }
    if (f->copier.result != APPLY_PROMOTED) return fail_with_applier_error(f);
    const enum apply_result result = apply_confirm_switch(f->copier.applier);
    if (result == APPLY_PROMOTED) return STEP_SWITCHED;
    if (result == APPLY_FAILED) return fail_with_applier_error(f);
    /* The switch was undone, and the table lists keys whose commands were discarded. */
    digest_table_clear(&f->import->table);
    f->import->libraries.len = 0;
    return claim_position(f);
}

/* Waits before reconnecting. Meanwhile notices a switch, which may have preceded the source's
 * shutdown. */
static enum follow_step handle_source_failure(struct live_scan *l)
{
    const struct import_source *source = &l->follower.import->fetcher.source;

    if (n_signals > 1) return STEP_FAILED;
    if (!copy_commit(&l->follower.copier, false)) return handle_copier_failure(l);
    if (source->is_denied || n_signals > 0) {
        source_print_error(source);
        return STEP_FAILED;
    }
    if (strcmp(l->logged_error, source->error) != 0)
        print_note("link is down, reconnecting: %s", source->error);
    memcpy(l->logged_error, source->error, sizeof l->logged_error);
    show_progress(l);
    sleep_ms(RETRY_PAUSE_MS);
    return STEP_CONTINUE;
}

/* A library that the source lacks is sennit's own, unless an import has left no record of the
 * library (apply/imported_libraries.h). */
static void warn_of_extra_libraries(struct scan_import *s)
{
    struct cluster_link *link = &s->target.link;
    char text[LOAD_KEY_TEXT_MAX];

    if (s->fetcher.are_libraries_refused || !link_reconnect(link)) return;
    const struct resp_value *list = link_call(link, COMMAND_WORDS("FUNCTION", "LIST"));
    for (uint32_t i = 0; list != NULL && i < list->n; i++) {
        const struct bytes name = row_get_text(value_array_at(list, i), "library_name");
        if (copy_find_library(buf_bytes(&s->libraries), name).len == 0)
            print_note("warning: sennit has the function library '%s', which the source lacks; "
                       "FUNCTION DELETE removes it",
                       load_format_key(name, text));
    }
}

static enum follow_step run_one_round(struct live_scan *l)
{
    struct scan_follower *f = &l->follower;
    const bool is_last = n_signals > 0;
    const uint64_t start_ms = clock_ms();

    if (is_last) print_note("stopping after one more round; a second signal stops immediately");
    if (start_ms - l->loss_checked_ms >= LOSS_CHECK_MS) {
        const enum follow_step step = check_lost_writes(l);
        if (step != STEP_CONTINUE) return step;
    }
    if (round_run(f)) {
        if (l->copied_until_ms == 0) warn_of_extra_libraries(f->import);
        l->copied_until_ms = start_ms;
        l->logged_error[0] = 0;
        show_progress(l);
        if (is_last) return STEP_STOPPED;
        if (round_pause(f)) return STEP_CONTINUE;
    }
    return f->copier.result != APPLY_OK ? handle_copier_failure(l) : handle_source_failure(l);
}

static enum follow_step follow_until_end(struct live_scan *l)
{
    struct scan_follower *f = &l->follower;
    enum follow_step step = start_following(f);

    if (step == STEP_CONTINUE && f->import->reporter == NULL)
        f->import->reporter = job_reporter_start(f->import->options);
    while (step == STEP_CONTINUE) {
        catch_signals(true);
        while (step == STEP_CONTINUE)
            step = run_one_round(l);
        if (step != STEP_RELOAD) break;
        print_note("sennit has had a forced failover, so imported writes may be lost; copying all "
                   "keys again");
        l->copied_until_ms = 0;
        step = load_first_copy(f, &f->position);
    }
    return step;
}

static bool compare_after_stop(const struct scan_import *s)
{
    const struct import_options *options = s->options;
    const struct endpoint server = apply_current_server(s->applier);
    struct compare_request comparison = {.server = &server};

    print_note("import stopped: sennit stays read-only; comparing all keys");
    if (!compare_run(options, &comparison)) return false;
    if (options->json) {
        struct buf doc = json_begin_object();
        json_add_str(&doc, "state", "stopped");
        compare_add_json(&doc, &comparison.counts);
        json_print_object(&doc);
    } else {
        compare_print_counts(&comparison.counts);
    }
    return compare_is_equal(&comparison.counts);
}

bool scan_follow(struct scan_import *s)
{
    s->applier = apply_open(s->options, s->master.position_name,
                            s->fetcher.info.is_cluster ? s->master.slots : NULL);
    if (s->applier == NULL) return false;
    struct live_scan l = {
        .follower = {.import = s,
                     .copier = {.options = s->options, .mem = &s->mem, .applier = s->applier},
                     .on_progress = on_progress,
                     .unchecked = buf_new(&s->mem),
                     .events.changed = key_set_new(&s->mem, 1),
                     .missing_events = "",
                     .streams = key_set_new(&s->mem, 1)}};
    const enum follow_step step = follow_until_end(&l);

    if (step == STEP_REPLACED)
        print_problem("another import of this source has taken over; this import ends");
    else
        restore_setting(&l.follower);
    catch_signals(false);
    events_close(&l.follower.events);
    key_set_clear(&l.follower.streams);
    buf_free(&l.follower.unchecked);
    if (step == STEP_SWITCHED) print_note("import ended: sennit now accepts the writes of clients");
    return step == STEP_SWITCHED || (step == STEP_STOPPED && compare_after_stop(s));
}
