/* SPDX-License-Identifier: Apache-2.0 */
/* Implements change_tracker.h. */
#include "migrate/compare/change_tracker.h"

#include <unistd.h>

#include "base/text.h"
#include "data/command.h"
#include "libclient/report.h"

enum {
    CATCH_UP_TIMEOUT_MS = 5000,
    EVENT_WAIT_MS = 20,
    GUESSED_KEY_BYTES_MAX = 1024,
};

void tracker_init(struct change_tracker *t, struct import_source *source, struct mem *mem)
{
    *t = (struct change_tracker){.source = source,
                                 .events.changed = key_set_new(mem, KEY_SET_LARGE),
                                 .unparsed = buf_new(mem),
                                 .streams = key_set_new(mem, KEY_SET_LARGE)};
    /* Keys keep expiring after the writers have stopped, and sennit has the same TTLs. */
    t->events.ignores_expiry = true;
    resp_parser_init(&t->parser, mem);
}

void tracker_close(struct change_tracker *t)
{
    if (t->receiver != NULL) receiver_stop(t->receiver);
    events_close(&t->events);
    key_set_clear(&t->streams);
    resp_parser_free(&t->parser);
    buf_free(&t->unparsed);
}

void tracker_add_key(struct change_tracker *t, uint32_t database, struct bytes key)
{
    key_set_add(&t->events.changed, database, key);
}

void tracker_add_stream(struct change_tracker *t, uint32_t database, struct bytes key)
{
    if (t->events.link.is_open) key_set_add(&t->streams, database, key);
}

bool tracker_has_key(const struct change_tracker *t, uint32_t database, struct bytes key)
{
    return t->has_changed_all || (database < 64 && (t->flushed_databases >> database & 1) != 0) ||
           key_set_contains(&t->events.changed, database, key);
}

struct key_set tracker_take_keys(struct change_tracker *t)
{
    const struct key_set keys = t->events.changed;

    t->events.changed = key_set_new(t->unparsed.mem, KEY_SET_LARGE);
    t->has_changed_all = false;
    t->flushed_databases = 0;
    return keys;
}

static bool fail_tracking(const struct change_tracker *t, const char *why)
{
    return print_failure("cannot compare with %s: %s", t->source->address, why);
}

static bool check_no_overflow(const struct change_tracker *t)
{
    return (!t->events.changed.has_overflowed && !t->streams.has_overflowed) ||
           fail_tracking(t, "more than 8 million keys, or 512 MB of names, have changed during the "
                            "comparison; switch under a lower load, or add --no-compare");
}

/* ---- the replication stream ---- */

bool tracker_start_psync(struct change_tracker *t, const struct import_options *options,
                         const struct source_info *info)
{
    struct import_position position = {.offset = t->offset = info->offset};

    memcpy(position.replication_id, info->replication_id, sizeof position.replication_id);
    t->receiver = receiver_start(options, &position, true);
    return t->receiver != NULL;
}

void tracker_ignore_until(struct change_tracker *t, const struct import_position *position)
{
    t->start_offset = position->applied_offset;
    t->database = position->database;
}

static uint32_t parse_database(struct bytes text, uint32_t otherwise)
{
    int64_t number;

    return parse_i64(text, &number) ? (uint32_t)number : otherwise;
}

static void track_command(struct change_tracker *t, const struct bytes *args, uint32_t n_args)
{
    const struct command *container, *c = command_find(args, n_args, &container);

    /* Any argument of an unknown command may be a key. A wrong guess only costs a read. */
    if (c == NULL || !command_arity_ok(c, n_args)) {
        for (uint32_t i = 1; i < n_args && !bytes_equal_nocase(args[0], "replconf"); i++)
            if (i == 1 || args[i].len <= GUESSED_KEY_BYTES_MAX)
                tracker_add_key(t, t->database, args[i]);
        return;
    }
    for (uint32_t at = 0; (at = command_next_key(c, at, args, n_args)) != 0;)
        tracker_add_key(t, t->database, args[at]);
    switch ((int)c->id) {
    case COMMAND_SELECT: t->database = parse_database(args[1], t->database); break;
    case COMMAND_MOVE: tracker_add_key(t, parse_database(args[2], t->database), args[1]); break;
    case COMMAND_COPY:
        for (uint32_t i = 4; i < n_args; i++)
            tracker_add_key(t, parse_database(args[i], t->database), args[2]);
        break;
    case COMMAND_FLUSHDB:
        if (t->database < 64)
            t->flushed_databases |= (uint64_t)1 << t->database;
        else
            t->has_changed_all = true;
        break;
    case COMMAND_FLUSHALL:
    case COMMAND_SWAPDB: t->has_changed_all = true;
    }
}

static bool track_commands(struct change_tracker *t)
{
    size_t used = 0;

    while (used < t->unparsed.len) {
        const struct bytes in = {t->unparsed.at + used, t->unparsed.len - used};
        struct resp_parsed parsed;
        const enum resp_result found = psync_parse_command(&t->parser, in, &parsed);
        if (found == RESP_INCOMPLETE) break;
        if (found != RESP_COMMAND) return fail_tracking(t, parsed.error);
        used += parsed.used;
        t->offset += parsed.used;
        if (t->offset > t->start_offset) track_command(t, parsed.args, parsed.n_args);
    }
    if (used > 0) buf_remove_prefix(&t->unparsed, used);
    return check_no_overflow(t);
}

/* Tracks the commands up to an offset. Fails if no command arrives for CATCH_UP_TIMEOUT_MS. */
static bool read_stream_until(struct change_tracker *t, uint64_t offset)
{
    for (uint64_t progress_ms = clock_ms();;) {
        const struct receiver_status status = receiver_status(t->receiver);
        struct receiver_item item;
        t->is_denied = status.is_psync_refused;
        if (status.has_failed) return false;
        if (status.has_new_snapshot)
            return fail_tracking(t, "its replication backlog lacks the latest writes; raise "
                                    "repl-backlog-size, and run --switch again");
        if (t->offset + t->unparsed.len >= offset) return true;
        const enum receiver_event event = receiver_next_event(t->receiver, EVENT_WAIT_MS, &item,
                                                              &t->unparsed);
        if (event == RECEIVER_COMMANDS) {
            progress_ms = clock_ms();
            if (!track_commands(t)) return false;
        } else if (event == RECEIVER_SNAPSHOT) {
            close(item.snapshot_fd);
            return fail_tracking(t, "it has sent a snapshot instead of its latest writes");
        } else if (clock_ms() - progress_ms > CATCH_UP_TIMEOUT_MS) {
            return fail_tracking(t, "its latest writes do not arrive; run --switch again");
        }
    }
}

/* ---- keyspace events ---- */

bool tracker_start_events(struct change_tracker *t)
{
    enum event_setting setting;
    struct event_flags flags;

    if (!inspect_read_silent_writes(t->source, &t->silent) ||
        !events_read_setting(&t->events, t->source, &flags, &setting))
        return source_print_error(t->source);
    if (setting == SETTING_COMPLETE && t->silent.is_known) events_subscribe(&t->events, t->source);
    return true;
}

static bool check_subscription(const struct change_tracker *t)
{
    return t->events.link.is_open
               ? check_no_overflow(t)
               : fail_tracking(t, "the subscription to its events has ended; run --switch again");
}

static bool catch_up_with_events(struct change_tracker *t)
{
    const struct silent_writes before = t->silent;
    uint32_t database;
    struct bytes key;

    if (!inspect_read_silent_writes(t->source, &t->silent)) return source_print_error(t->source);
    t->has_changed_all |= t->silent.any_key != before.any_key;
    for (struct cursor at = cursor_of(buf_bytes(&t->streams.keys));
         t->silent.streams != before.streams && key_set_next(&at, &database, &key);)
        tracker_add_key(t, database, key);
    events_receive_all(&t->events);
    return check_subscription(t);
}

/* ---- both methods ---- */

bool tracker_poll(struct change_tracker *t)
{
    if (t->receiver != NULL) return read_stream_until(t, receiver_status(t->receiver).offset);
    if (!t->events.link.is_open) return true;
    events_receive(&t->events, 0);
    return check_subscription(t);
}

bool tracker_catch_up(struct change_tracker *t)
{
    struct source_info info;

    if (t->receiver == NULL) return !t->events.link.is_open || catch_up_with_events(t);
    return source_read_info(t->source, &info) ? read_stream_until(t, info.offset)
                                              : source_print_error(t->source);
}
