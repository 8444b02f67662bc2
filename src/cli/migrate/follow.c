/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit import --from`, with and without --follow. The receiver (receiver.h)
 * spools what the source sends. This file loads each snapshot (loader.h) and applies the
 * commands (apply.h). The import keeps no state of its own: after a restart, it continues
 * from the position that is stored in sennit. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/migrate/follow_report.h"
#include "cli/migrate/import.h"
#include "cli/migrate/loader.h"
#include "cli/migrate/stream.h"
#include "data/rdb/file.h"
#include "host/os/memory.h"

enum { WAIT_MS = 100, PHASE_CHECK_MS = 500 };

enum outcome {
    OUTCOME_CONTINUE = 1,
    OUTCOME_RESTART, /* Start again from the stored position. */
    OUTCOME_DONE,
    OUTCOME_FAILED, /* The error has been printed. */
};

struct follow {
    const struct import_options *options;
    struct mem mem;
    struct receiver *receiver;
    /* Both are NULL without --follow. `observer` only reads the phase, which on `apply`
     * would discard the commands of an incomplete transaction. */
    struct apply *apply, *observer;
    /* The import was started after a switch, and --overwrite allows it to start over. */
    bool replaces_promoted;
    /* --overwrite asks for a new snapshot, whose loading has not begun yet. */
    bool ignores_position;
    enum outcome load_outcome; /* Why a callback has stopped the loader. */
    struct resp_parser parser;
    struct buf unparsed;
    uint64_t offset; /* The offset at which `unparsed` starts. */
    uint64_t commands, checked_ms;
    bool must_flush;
    struct follow_report report;
};

static enum outcome outcome_of(const struct apply *a, enum apply_result result)
{
    if (result == APPLY_OK) return OUTCOME_CONTINUE;
    if (result == APPLY_MOVED) {
        follow_log("the position in sennit has changed; continuing from that position");
        return OUTCOME_RESTART;
    }
    if (result == APPLY_PROMOTED) {
        follow_log("import ended: sennit now accepts the writes of clients");
        return OUTCOME_DONE;
    }
    follow_report_hide();
    problem("%s", apply_error(a));
    return OUTCOME_FAILED;
}

/* Reads the stored position into *state, and ends the import if the switch has happened. */
static enum outcome read_position(struct follow *f, struct apply *a, struct apply_state *state)
{
    const enum apply_result result = apply_read(a, state);
    const bool has_switched = result == APPLY_OK && state->phase == PHASE_PROMOTED &&
                              !f->replaces_promoted;

    f->checked_ms = clock_ms();
    return outcome_of(a, has_switched ? APPLY_PROMOTED : result);
}

/* ---- snapshots ---- */

/* Returns the database that the stream has selected at the snapshot. A source that is a
 * replica does not repeat SELECT after the snapshot. The file must have been validated. */
static uint32_t selected_database(struct follow *f, int fd, size_t size)
{
    void *map = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    struct rdb_file file;
    struct rdb_record record;
    int64_t database = 0;

    check(map != MAP_FAILED);
    rdb_file_open(&file, (struct bytes){map, size}, &f->mem);
    file.is_validated = true;
    while (rdb_file_next(&file, &record) && record.kind == RDB_AUX)
        if (bytes_equal(record.key, BYTES_OF("repl-stream-db")) &&
            parse_i64(record.value, &database))
            break;
    rdb_file_close(&file);
    munmap(map, size);
    return (uint32_t)database;
}

struct snapshot_load {
    struct follow *follow;
    struct import_target target;
};

/* Stops the loader if the receiver has failed, or has begun a newer snapshot. */
static bool snapshot_is_current(void *context)
{
    struct follow *f = ((struct snapshot_load *)context)->follow;
    const struct receiver_status status = receiver_status(f->receiver);

    if (!status.has_failed && !status.has_new_snapshot) return true;
    f->load_outcome = OUTCOME_CONTINUE;
    return false;
}

/* Deletes the keys of an earlier snapshot, now that the new one is known to be valid. */
static bool prepare_mirror(void *context)
{
    struct snapshot_load *load = context;
    struct follow *f = load->follow;
    struct apply_state state;
    enum outcome outcome = read_position(f, f->apply, &state);

    if (outcome == OUTCOME_CONTINUE) outcome = outcome_of(f->apply, apply_begin(f->apply));
    if (outcome != OUTCOME_CONTINUE) {
        f->load_outcome = outcome;
        return false;
    }
    f->replaces_promoted = f->ignores_position = false;
    load->target.link.prepare = apply_mark_connection;
    if (link_reconnect(&load->target.link)) return import_target_refresh(&load->target);
    problem("%s", load->target.link.error);
    return false;
}

static void restart_parser(struct follow *f, uint64_t offset)
{
    resp_parser_free(&f->parser);
    resp_parser_init(&f->parser, &f->mem);
    buf_free(&f->unparsed);
    f->offset = offset;
    f->must_flush = false;
}

static enum outcome load_snapshot(struct follow *f, const struct receiver_item *snapshot)
{
    const bool follows = f->apply != NULL;
    struct snapshot_load load = {.follow = f};
    const struct import_request request = {.fd = snapshot->snapshot_fd,
                                           .name = "the source's snapshot",
                                           .overwrite = follows || f->options->overwrite,
                                           .dry_run = f->options->dry_run,
                                           .keep_expired = follows,
                                           .tick = snapshot_is_current,
                                           .validated = follows ? prepare_mirror : NULL,
                                           .context = &load};
    struct import_result result;

    follow_report_hide();
    restart_parser(f, snapshot->offset);
    f->load_outcome = OUTCOME_FAILED;
    const bool is_loaded = import_target_open(&load.target, f->options, &f->mem) &&
                           import_load(&load.target, &request, &result);
    import_target_close(&load.target);
    if (!is_loaded) return f->load_outcome;
    import_print_result(f->options, &result);
    fflush(stdout);
    if (!follows) return OUTCOME_DONE;

    const uint32_t database = selected_database(f, snapshot->snapshot_fd, result.bytes);
    return outcome_of(f->apply, apply_loaded(f->apply, snapshot->id, snapshot->offset, database));
}

/* ---- commands ---- */

/* Passes the complete commands in `unparsed` to sennit. */
static enum outcome apply_commands(struct follow *f)
{
    enum apply_result result = APPLY_OK;
    size_t used = 0;

    while (result == APPLY_OK && used < f->unparsed.len) {
        const struct bytes in = {f->unparsed.at + used, f->unparsed.len - used};
        struct resp_parsed parsed;
        const enum resp_result found = stream_parse_command(&f->parser, in, &parsed);
        if (found == RESP_INCOMPLETE) break;
        if (found != RESP_COMMAND) {
            follow_log("invalid replication stream at offset %llu: %s",
                       (unsigned long long)f->offset, parsed.error);
            return OUTCOME_FAILED;
        }
        used += parsed.used;
        f->offset += parsed.used;
        f->commands++;
        f->must_flush = true;
        result = apply_add(f->apply, parsed.args, parsed.n_args, f->offset);
    }
    if (used > 0) buf_remove_prefix(&f->unparsed, used);
    return outcome_of(f->apply, result);
}

/* Commits the collected commands, or else checks whether the switch has happened. */
static enum outcome handle_idle(struct follow *f)
{
    struct apply_state state;

    if (f->must_flush) {
        f->must_flush = false;
        return outcome_of(f->apply, apply_flush(f->apply));
    }
    if (f->apply == NULL || clock_ms() - f->checked_ms < PHASE_CHECK_MS) return OUTCOME_CONTINUE;
    return read_position(f, f->observer, &state);
}

static enum outcome handle_event(struct follow *f)
{
    struct receiver_item item;
    enum outcome outcome;

    switch (receiver_next(f->receiver, f->must_flush ? 0 : WAIT_MS, &item, &f->unparsed)) {
    case RECEIVER_NOTHING: return handle_idle(f);
    case RECEIVER_COMMANDS: return apply_commands(f);
    case RECEIVER_NEW_ID: return outcome_of(f->apply, apply_set_id(f->apply, item.id));
    case RECEIVER_SNAPSHOT:
        outcome = load_snapshot(f, &item);
        close(item.snapshot_fd);
        return outcome;
    case RECEIVER_FAILED: break;
    }
    return OUTCOME_FAILED;
}

static void publish_position(struct follow *f)
{
    const struct apply_state *state = f->apply != NULL ? apply_position(f->apply) : NULL;
    const bool follows = state != NULL && state->phase == PHASE_FOLLOWING && !f->ignores_position;
    const uint64_t committed = follows ? state->offset : 0;
    const struct receiver_status status = receiver_status(f->receiver);

    receiver_acknowledge(f->receiver, committed);
    /* Without --follow, --json prints only the result. */
    if (status.has_new_snapshot ? state != NULL || !f->options->json : follows)
        follow_report_update(&f->report, f->options->json, &status, committed, f->commands);
}

/* Runs one receiver, from the stored position if there is one. */
static enum outcome follow_source(struct follow *f)
{
    struct apply_state state = {.phase = PHASE_NONE};
    enum outcome outcome = f->apply != NULL ? read_position(f, f->apply, &state) : OUTCOME_CONTINUE;

    if (outcome != OUTCOME_CONTINUE) return outcome;
    restart_parser(f, state.offset);
    const bool resumes = state.phase == PHASE_FOLLOWING && !f->ignores_position;
    f->receiver = receiver_start(f->options, resumes ? &state : NULL);
    if (f->receiver == NULL) return OUTCOME_FAILED;
    while ((outcome = handle_event(f)) == OUTCOME_CONTINUE)
        publish_position(f);
    receiver_stop(f->receiver);
    return outcome;
}

/* ---- starting ---- */

/* Refuses to replace data that does not come from this source, unless --overwrite is set. */
static bool check_position(struct follow *f, const struct source *s, const struct source_info *info)
{
    struct apply_state state;

    if (outcome_of(f->apply, apply_read(f->apply, &state)) != OUTCOME_CONTINUE) return false;
    f->replaces_promoted = state.phase == PHASE_PROMOTED;
    f->ignores_position = f->options->overwrite;
    if (f->options->overwrite) return true;
    if (state.phase == PHASE_PROMOTED)
        problem("the switch has already happened; use --rollback to undo the switch, or "
                "add --overwrite to delete sennit's keys and start again");
    else if (state.phase == PHASE_FOLLOWING && !source_knows_history(info, state.id))
        problem("sennit holds the data of another replication history than that of %s, "
                "which is another server or has been restarted; check --from, or add "
                "--overwrite to delete sennit's keys and start again",
                s->address);
    else
        return true;
    return false;
}

static bool open_mirror(struct follow *f, struct source *s, const struct source_info *info)
{
    uint32_t n;
    struct source_master *masters = source_masters(s, info, &n);

    if (masters == NULL) return source_report(s);
    const struct source_master *own = masters;
    while (!own->is_source)
        own++;
    f->apply = apply_open(f->options, own->name, info->is_cluster ? own->slots : NULL);
    if (f->apply != NULL) f->observer = apply_open(f->options, own->name, NULL);
    free(masters);
    if (f->observer == NULL || !check_position(f, s, info)) return false;
    /* Sentinel may keep protecting the source until just before the switch. */
    if (!source_check_sentinels(s)) follow_log("warning: %s", s->error);
    return true;
}

/* Checks both sides before the source is asked for a snapshot, which is expensive. */
static bool prepare(struct follow *f)
{
    struct source source;
    struct source_info info;
    struct import_target target;
    bool good = source_open(&source, &f->options->source) && source_inspect(&source, &info);

    if (!good) {
        source_report(&source);
    } else if (f->options->action == IMPORT_FOLLOW) {
        good = open_mirror(f, &source, &info);
    } else {
        good = import_target_open(&target, f->options, &f->mem);
        import_target_close(&target);
        if (good && info.is_cluster)
            follow_log("%s is a node of a Redis Cluster; run one import for each master",
                       source.address);
    }
    source_close(&source);
    return good;
}

int follow_main(const struct import_options *options)
{
    struct follow f = {.options = options, .mem = memory_new_allocator(0)};

    f.unparsed = buf_new(&f.mem);
    resp_parser_init(&f.parser, &f.mem);
    enum outcome outcome = prepare(&f) ? OUTCOME_RESTART : OUTCOME_FAILED;
    while (outcome == OUTCOME_RESTART)
        outcome = follow_source(&f);
    if (f.apply != NULL) apply_close(f.apply);
    if (f.observer != NULL) apply_close(f.observer);
    resp_parser_free(&f.parser);
    buf_free(&f.unparsed);
    return outcome == OUTCOME_DONE ? 0 : 1;
}
