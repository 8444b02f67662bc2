/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit import --from`, with and without --follow. The receiver (receiver.h)
 * spools what the source sends. This file loads each snapshot (loader.h) and applies the
 * commands (apply.h). The import keeps no state of its own: after a restart, it continues
 * from the position that is stored in sennit. */
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/text.h"
#include "data/rdb/file.h"
#include "host/os/memory.h"
#include "libclient/report.h"
#include "migrate/apply/apply.h"
#include "migrate/apply/scan_position.h"
#include "migrate/file/loader.h"
#include "migrate/import.h"
#include "migrate/job_reporter.h"
#include "migrate/scan/scan.h"
#include "migrate/source/cluster.h"
#include "migrate/source/follow_report.h"
#include "migrate/source/locator.h"
#include "migrate/source/psync_decoder.h"

enum { EVENT_WAIT_MS = 100, PHASE_CHECK_MS = 500, LOSS_CHECK_MS = 2000 };

enum follow_outcome {
    OUTCOME_CONTINUE = 1,
    OUTCOME_RESTART, /* Start again from the stored position. */
    OUTCOME_DONE,
    OUTCOME_USE_SCAN, /* Continue without PSYNC (scan/scan.h). */
    OUTCOME_FAILED,   /* The error has been printed. */
};

struct live_import {
    const struct import_options *options;
    struct mem mem;
    struct psync_receiver *receiver;
    /* Both are NULL without --follow. `observer` is used only to read the stored phase, because
     * reading that through `applier` would discard the commands of an incomplete transaction. */
    struct applier *applier, *observer;
    /* The import was started after `sennit import --switch`, and --overwrite allows it to start
     * over. */
    bool replaces_promoted;
    /* The stored position is ignored, because a new snapshot is required and loading has not begun
     * yet. The cause is --overwrite, or that sennit `has_lost_writes`. */
    bool ignores_position, has_lost_writes;
    struct import_target target;      /* Open while a snapshot is loaded. */
    enum follow_outcome load_outcome; /* Why a callback has stopped the loader. */
    struct resp_parser parser;
    struct buf unparsed;
    uint64_t offset; /* The offset at which `unparsed` starts. */
    uint64_t n_commands, phase_checked_ms, loss_checked_ms;
    bool must_flush;
    bool has_used_psync; /* The source has accepted PSYNC, so a later refusal is an error. */
    bool has_slots;      /* The source is a node of a Redis Cluster, and `slots` is known. */
    uint8_t slots[APPLY_SLOT_BITMAP_BYTES]; /* The hash slots that the source serves. */
    struct follow_report report;
    struct job_reporter *reporter; /* NULL until the import begins to write. */
};

static enum follow_outcome handle_apply_result(struct applier *a, enum apply_result result)
{
    if (result == APPLY_PROMOTED) result = apply_confirm_switch(a);
    if (result == APPLY_OK) return OUTCOME_CONTINUE;
    if (result == APPLY_POSITION_MOVED) {
        print_note("the position in sennit has changed; continuing from that position");
        return OUTCOME_RESTART;
    }
    if (result == APPLY_PROMOTED) {
        print_note("import ended: sennit now accepts the writes of clients");
        return OUTCOME_DONE;
    }
    print_problem("%s", apply_error(a));
    return OUTCOME_FAILED;
}

/* Reads the stored replication position into *state, and ends the import if `sennit import
 * --switch` has made sennit writable. */
static enum follow_outcome read_stored_position(struct live_import *f, struct applier *a,
                                                struct import_position *state)
{
    const enum apply_result result = apply_read_position(a, state);
    const bool has_switched = result == APPLY_OK && state->phase == APPLY_PHASE_PROMOTED &&
                              !f->replaces_promoted;

    f->phase_checked_ms = clock_ms();
    return handle_apply_result(a, has_switched ? APPLY_PROMOTED : result);
}

static enum follow_outcome require_new_snapshot(struct live_import *f, const char *cause)
{
    print_note("%s, so imported writes may be lost; loading a new snapshot", cause);
    f->ignores_position = f->has_lost_writes = true;
    return OUTCOME_RESTART;
}

/* Starts over if a forced failover has happened since the snapshot. One shard may then lack writes
 * that the position in another shard includes. */
static enum follow_outcome check_lost_writes(struct live_import *f)
{
    bool is_lost;

    if (f->applier == NULL || f->ignores_position ||
        apply_last_position(f->applier)->phase != APPLY_PHASE_FOLLOWING ||
        clock_ms() - f->loss_checked_ms < LOSS_CHECK_MS)
        return OUTCOME_CONTINUE;
    const enum apply_result result = apply_check_lost_writes(f->observer, &is_lost);
    f->loss_checked_ms = clock_ms();
    if (result != APPLY_OK || !is_lost) return handle_apply_result(f->observer, result);
    return require_new_snapshot(f, "sennit has had a forced failover");
}

/* ---- snapshots ---- */

/* Returns the database that the stream has selected at the snapshot. A source that is a
 * replica does not repeat SELECT after the snapshot. The file must have been validated. */
static uint32_t read_snapshot_stream_db(struct live_import *f, int fd, size_t size)
{
    void *map = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    struct rdb_file file;
    struct rdb_record record;
    int64_t database = 0;

    check(map != MAP_FAILED);
    rdb_file_open(&file, (struct bytes){map, size}, &f->mem);
    file.is_validated = true;
    while (rdb_file_next(&file, &record) && record.kind == RDB_AUX)
        if (bytes_equal_str(record.key, "repl-stream-db") && parse_i64(record.value, &database))
            break;
    rdb_file_close(&file);
    munmap(map, size);
    return (uint32_t)database;
}

/* Stops the loader if the receiver has failed, or has begun a newer snapshot. */
static bool snapshot_is_current(void *context)
{
    struct live_import *f = context;
    const struct receiver_status status = receiver_status(f->receiver);

    if (!status.has_failed && !status.has_new_snapshot) return true;
    f->load_outcome = OUTCOME_CONTINUE;
    return false;
}

static bool start_reporting(void *context)
{
    struct live_import *f = context;

    if (f->reporter == NULL) f->reporter = job_reporter_start(f->options);
    job_reporter_update(f->reporter, true, -1);
    return true;
}

/* Deletes the keys of an earlier snapshot, now that the new one is known to be valid. */
static bool prepare_for_snapshot(void *context)
{
    struct live_import *f = context;
    struct import_position state;
    enum follow_outcome outcome = read_stored_position(f, f->applier, &state);

    if (outcome == OUTCOME_CONTINUE)
        outcome = handle_apply_result(f->applier, apply_begin_snapshot(f->applier));
    if (outcome != OUTCOME_CONTINUE) {
        f->load_outcome = outcome;
        return false;
    }
    start_reporting(context);
    f->replaces_promoted = f->ignores_position = f->has_lost_writes = false;
    return import_target_enable_import(&f->target);
}

/* Checks that the hash slots have not moved while the snapshot was made. With --follow, the
 * locator does that. */
static bool check_slots_unchanged(struct live_import *f)
{
    struct import_source s;
    const bool ok = source_connect(&s, f->options) &&
                    redis_cluster_check_served_slots(&s, f->slots);

    if (!ok) source_print_error(&s);
    source_close(&s);
    return ok;
}

static void restart_parser(struct live_import *f, uint64_t offset)
{
    resp_parser_free(&f->parser);
    resp_parser_init(&f->parser, &f->mem);
    buf_free(&f->unparsed);
    f->offset = offset;
    f->must_flush = false;
}

static enum follow_outcome load_snapshot(struct live_import *f,
                                         const struct receiver_item *snapshot)
{
    const bool follows = f->applier != NULL;
    const struct import_request request = {.fd = snapshot->snapshot_fd,
                                           .name = "the source's snapshot",
                                           .overwrite = follows || f->options->overwrite,
                                           .dry_run = f->options->dry_run,
                                           .keep_expired = follows,
                                           .slots = f->has_slots ? f->slots : NULL,
                                           .before_batch = snapshot_is_current,
                                           .applier = follows ? f->applier : NULL,
                                           .on_validated = follows ? prepare_for_snapshot
                                                                   : start_reporting,
                                           .context = f};
    struct import_options options = *f->options;
    struct import_result result;

    /* The server of --server may have failed since the import started. */
    if (follows) {
        const enum follow_outcome outcome = read_stored_position(f, f->observer,
                                                                 &(struct import_position){0});
        if (outcome != OUTCOME_CONTINUE) return outcome;
        if (options.target.server.port != 0)
            options.target.server = apply_current_server(f->observer);
    }
    progress_hide();
    if (!follows && f->has_slots && !check_slots_unchanged(f)) return OUTCOME_FAILED;
    restart_parser(f, snapshot->offset);
    f->has_used_psync = true;
    f->load_outcome = OUTCOME_FAILED;
    const bool is_loaded = import_target_open(&f->target, &options, &f->mem) &&
                           import_load_rdb(&f->target, &request, &result);
    import_target_close(&f->target);
    if (!is_loaded) return f->load_outcome;
    import_print_result(f->options, &result);
    fflush(stdout);
    if (!follows) return OUTCOME_DONE;

    const uint32_t database = read_snapshot_stream_db(f, snapshot->snapshot_fd, result.file_bytes);
    return handle_apply_result(
        f->applier, apply_end_snapshot(f->applier, snapshot->id, snapshot->offset, database));
}

/* ---- commands ---- */

/* Passes the complete commands in `unparsed` to sennit. */
static enum follow_outcome apply_commands(struct live_import *f)
{
    enum apply_result result = APPLY_OK;
    size_t used = 0;

    while (result == APPLY_OK && used < f->unparsed.len) {
        const struct bytes in = {f->unparsed.at + used, f->unparsed.len - used};
        struct resp_parsed parsed;
        const enum resp_result found = psync_parse_command(&f->parser, in, &parsed);
        if (found == RESP_INCOMPLETE) break;
        if (found != RESP_COMMAND) {
            print_note("invalid replication stream at offset %llu: %s",
                       (unsigned long long)f->offset, parsed.error);
            return OUTCOME_FAILED;
        }
        used += parsed.used;
        f->offset += parsed.used;
        f->n_commands++;
        f->must_flush = true;
        result = apply_add_command(f->applier, parsed.args, parsed.n_args, f->offset);
    }
    if (used > 0) buf_remove_prefix(&f->unparsed, used);
    return handle_apply_result(f->applier, result);
}

/* Commits the queued commands or, if there are none, checks whether `sennit import --switch` has
 * made sennit writable. */
static enum follow_outcome handle_idle(struct live_import *f)
{
    struct import_position state;

    if (f->must_flush || (f->applier != NULL && apply_has_stale_keys(f->applier))) {
        const bool had_commands = f->must_flush;
        const enum apply_result result = apply_flush(f->applier);
        f->must_flush = false;
        if (had_commands || result != APPLY_OK) return handle_apply_result(f->applier, result);
    }
    if (f->applier == NULL || clock_ms() - f->phase_checked_ms < PHASE_CHECK_MS)
        return OUTCOME_CONTINUE;
    return read_stored_position(f, f->observer, &state);
}

static enum follow_outcome handle_next_receiver_event(struct live_import *f)
{
    struct receiver_item item;
    enum follow_outcome outcome;

    switch (
        receiver_next_event(f->receiver, f->must_flush ? 0 : EVENT_WAIT_MS, &item, &f->unparsed)) {
    case RECEIVER_NOTHING: return handle_idle(f);
    case RECEIVER_COMMANDS: return apply_commands(f);
    case RECEIVER_NEW_ID:
        return handle_apply_result(f->applier, apply_set_replication_id(f->applier, item.id));
    case RECEIVER_SNAPSHOT:
        outcome = load_snapshot(f, &item);
        close(item.snapshot_fd);
        return outcome;
    case RECEIVER_FAILED: break;
    }
    if (f->options->method != IMPORT_METHOD_AUTO || f->has_used_psync ||
        !receiver_status(f->receiver).is_psync_refused)
        return OUTCOME_FAILED;
    print_note("the source does not allow PSYNC; importing with SCAN and DUMP instead");
    return OUTCOME_USE_SCAN;
}

static void show_progress(struct live_import *f)
{
    const struct import_position *state = f->applier != NULL ? apply_last_position(f->applier)
                                                             : NULL;
    const bool follows = state != NULL && state->phase == APPLY_PHASE_FOLLOWING &&
                         !f->ignores_position;
    const uint64_t committed = follows ? state->offset : 0;
    const struct receiver_status status = receiver_status(f->receiver);

    f->has_used_psync |= status.is_connected;
    /* Without --follow, --json prints only the result. */
    if (status.has_new_snapshot ? state != NULL || !f->options->json : follows)
        follow_report_update(&f->report, f->options->json, &status, committed, f->n_commands);
    job_reporter_update(f->reporter, status.is_connected,
                        follows && !status.has_new_snapshot ? (int64_t)f->report.lag_ms : -1);
}

/* Reads the position from which a live import starts or restarts. If that position is older than
 * the committed one, the other shards may have kept the writes in between. */
static enum follow_outcome read_start_position(struct live_import *f, struct import_position *state)
{
    const struct import_position known = *apply_last_position(f->applier);
    const enum follow_outcome outcome = read_stored_position(f, f->applier, state);

    if (outcome != OUTCOME_CONTINUE || f->ignores_position) return outcome;
    if (state->phase == APPLY_PHASE_FOLLOWING && state->offset < known.offset &&
        strcmp(state->replication_id, known.replication_id) == 0)
        return require_new_snapshot(f, "the position in sennit has moved back");
    f->loss_checked_ms = 0;
    return check_lost_writes(f);
}

/* Runs one receiver, from the stored position if there is one. */
static enum follow_outcome follow_source(struct live_import *f)
{
    struct import_position state = {.phase = APPLY_PHASE_NONE};
    enum follow_outcome outcome = f->applier != NULL ? read_start_position(f, &state)
                                                     : OUTCOME_CONTINUE;

    if (outcome != OUTCOME_CONTINUE) return outcome;
    if (state.needs_snapshot)
        print_note("an earlier import has ended before it had copied some keys; loading a new "
                   "snapshot");
    f->ignores_position |= state.needs_snapshot;
    state.offset = state.applied_offset;
    restart_parser(f, state.offset);
    const bool resumes = state.phase == APPLY_PHASE_FOLLOWING && !f->ignores_position;
    if (resumes && f->reporter == NULL) f->reporter = job_reporter_start(f->options);
    f->receiver = receiver_start(f->options, resumes || f->has_lost_writes ? &state : NULL,
                                 resumes);
    if (f->receiver == NULL) return OUTCOME_FAILED;
    while ((outcome = handle_next_receiver_event(f)) == OUTCOME_CONTINUE &&
           (outcome = check_lost_writes(f)) == OUTCOME_CONTINUE)
        show_progress(f);
    receiver_stop(f->receiver);
    return outcome;
}

/* ---- starting ---- */

/* Refuses to replace the data of a writable sennit, unless --overwrite is set. The receiver checks
 * the source's history. */
static bool check_stored_position(struct live_import *f)
{
    struct import_position state;

    if (handle_apply_result(f->applier, apply_read_position(f->applier, &state)) !=
        OUTCOME_CONTINUE)
        return false;
    f->replaces_promoted = state.phase == APPLY_PHASE_PROMOTED;
    f->ignores_position = f->options->overwrite;
    if (f->options->overwrite || state.phase != APPLY_PHASE_PROMOTED) return true;
    if (apply_confirm_switch(f->applier) == APPLY_FAILED)
        print_problem("%s", apply_error(f->applier));
    else
        print_problem("the switch has already happened; use --rollback to undo the switch, or "
                      "add --overwrite to delete sennit's keys and start again");
    return false;
}

static bool open_appliers(struct live_import *f, struct import_source *s,
                          const struct source_info *info)
{
    struct source_master own;
    uint64_t layout;

    if (!source_find_own_master(s, info, &own, &layout)) return source_print_error(s);
    if (info->is_cluster) source_locator_set_slots(f->options->locator, &own, NULL);
    memcpy(f->slots, own.slots, sizeof f->slots);
    f->applier = apply_open(f->options, own.position_name, info->is_cluster ? own.slots : NULL);
    if (f->applier != NULL) f->observer = apply_open(f->options, own.position_name, NULL);
    if (f->observer == NULL || !check_stored_position(f)) return false;
    if (info->has_redisjson) apply_expect_redisjson(f->applier);
    if (info->is_cluster && apply_use_slot_layout(f->applier, layout) != APPLY_OK)
        return print_failure("%s", apply_error(f->applier));
    /* Only warn, because the operator may keep Sentinel running until just before `sennit import
     * --switch`. */
    if (f->options->sentinel_master == NULL && !source_check_no_sentinel(s) && !s->is_permanent)
        print_note("warning: %s", s->error);
    return true;
}

static bool prepare_single_snapshot(struct live_import *f, struct import_source *s)
{
    struct import_target target;
    const bool is_open = import_target_open(&target, f->options, &f->mem);

    import_target_close(&target);
    if (!is_open || !f->has_slots) return is_open;
    if (!f->options->all_masters)
        print_note("%s is a node of a Redis Cluster; add --all-masters, or run one import for "
                   "each master",
                   s->address);
    if (redis_cluster_read_served_slots(s, f->slots)) return true;
    if (!s->is_open || !s->is_permanent || s->has_moved_slots) return source_print_error(s);
    print_note("warning: %s; without +cluster, the import cannot recognize keys in hash slots that "
               "the node does not own, and imports them too",
               s->error);
    f->has_slots = false;
    return true;
}

static enum follow_outcome handle_psync_obstacle(const struct live_import *f, const char *obstacle)
{
    const bool may_scan = f->options->method == IMPORT_METHOD_AUTO;

    print_note("%s; %s", obstacle,
               may_scan ? "importing with SCAN and DUMP instead" : "use --method scan");
    return may_scan ? OUTCOME_USE_SCAN : OUTCOME_FAILED;
}

/* Checks both sides before requesting a snapshot, which is expensive for the source. */
static enum follow_outcome check_source_and_target(struct live_import *f)
{
    enum follow_outcome outcome = OUTCOME_FAILED;
    struct import_source source;
    struct source_info info;

    if (!source_connect(&source, f->options) || !source_check_importable(&source, &info)) {
        source_print_error(&source);
    } else if (info.psync_obstacle != NULL) {
        outcome = handle_psync_obstacle(f, info.psync_obstacle);
    } else {
        f->has_slots = info.is_cluster;
        if (f->options->action == IMPORT_FOLLOW ? open_appliers(f, &source, &info)
                                                : prepare_single_snapshot(f, &source))
            outcome = OUTCOME_RESTART;
    }
    source_close(&source);
    return outcome;
}

/* Returns whether an earlier import without PSYNC must be continued, or has left a setting of the
 * source to restore. */
static bool continues_scan(const struct live_import *f)
{
    const struct import_position *stored = f->applier != NULL ? apply_last_position(f->applier)
                                                              : NULL;

    return f->options->method == IMPORT_METHOD_AUTO && stored != NULL && position_is_scan(stored) &&
           (!f->options->overwrite ||
            (stored->phase == APPLY_PHASE_FOLLOWING && position_parse(stored).has_changed_setting));
}

int import_follow_main(const struct import_options *options)
{
    if (options->method == IMPORT_METHOD_SCAN) return scan_import_main(options);
    struct live_import f = {.options = options, .mem = memory_new_allocator(0)};

    f.unparsed = buf_new(&f.mem);
    resp_parser_init(&f.parser, &f.mem);
    enum follow_outcome outcome = check_source_and_target(&f);
    if (outcome == OUTCOME_RESTART && continues_scan(&f)) outcome = OUTCOME_USE_SCAN;
    while (outcome == OUTCOME_RESTART)
        outcome = follow_source(&f);
    job_reporter_finish(f.reporter, outcome != OUTCOME_FAILED);
    apply_close(f.applier);
    apply_close(f.observer);
    resp_parser_free(&f.parser);
    buf_free(&f.unparsed);
    if (outcome == OUTCOME_USE_SCAN) return scan_import_main(options);
    return outcome == OUTCOME_DONE ? 0 : 1;
}
