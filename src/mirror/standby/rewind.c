/* SPDX-License-Identifier: Apache-2.0 */
/* Stops a standby whose source has gone back in time, and implements `sennit mirror
 * --accept-source`. See rewind.h. */
#include "mirror/standby/rewind.h"

#include "host/os/entropy.h"
#include "libclient/report.h"
#include "mirror/feed/history.h"

enum { COMMAND_TIMEOUT_MS = 30000, JOURNAL_WAIT_MS = 50 };

int rewind_get_flags(const struct target_keyspace *k)
{
    struct keyspace_state state;

    return k->record.state == RECORD_AT_CUT && get_saved_state(k, &state) ? state.flags : -1;
}

/* ---- setting flags ---- */

/* Stores the record with a further flag. The new stamp makes a running mirror read the record. */
static enum mirror_result store_flag(struct target *t, const struct target_keyspace *k,
                                     uint8_t flag)
{
    struct buf body = buf_new(&t->mem);
    struct mirror_record record = k->record;
    struct keyspace_state state;

    check(get_saved_state(k, &state));
    state.flags |= flag;
    keyspace_state_encode(&body, &state);
    buf_put(&body, state.streams.at, cursor_remaining(&state.streams));
    record.body = buf_bytes(&body);
    record.stamp ^= (uint32_t)entropy_u64() | 1;
    const enum mirror_result result = target_store_record(
        t, k, &record, (struct bytes){k->stored.at, RECORD_VERSION_BYTES});
    buf_free(&body);
    return result;
}

/* Sets a flag, unless the keyspace has no complete copy. Waits for a running mirror's journal. */
static enum mirror_result set_flag(struct target *t, struct target_keyspace *k, uint8_t flag)
{
    enum mirror_result result = MIRROR_OK;

    while (result == MIRROR_OK) {
        const int flags = rewind_get_flags(k);
        if (k->record.state != RECORD_IN_JOURNAL && (flags < 0 || (flags & flag) != 0)) break;
        if (clock_ms() >= t->deadline_ms)
            return target_set_error(t, MIRROR_FAILED,
                                    "%s: a mirror is applying a large change; try again later",
                                    k->name);
        if (flags < 0)
            sleep_ms(JOURNAL_WAIT_MS);
        else
            result = store_flag(t, k, flag);
        if (result == MIRROR_OK || mirror_has_target_changed(&t->refusal))
            result = target_reload_record(t, k);
    }
    return result;
}

/* Connects `t`, and fetches all keyspaces. Call target_close() whatever the result is. */
static enum mirror_result open_target(struct target *t, const struct cli_target *address)
{
    const enum mirror_result result = target_open(t, address);

    t->deadline_ms = clock_ms() + COMMAND_TIMEOUT_MS;
    return result == MIRROR_OK ? target_get_all(t) : result;
}

static struct target_keyspace *next_named_mirror(const struct target *t,
                                                 const struct arg_list *names, uint64_t *at)
{
    struct target_keyspace *k;

    while ((k = target_next(t, at)) != NULL)
        if (k->is_mirror && (names->n == 0 || arg_list_contains(names, k->name))) break;
    return k;
}

int mirror_accept_source(const struct mirror_options *options)
{
    struct target t;
    struct target_keyspace *k;
    enum mirror_result result = open_target(&t, &options->to);
    bool has_copy = false;

    for (uint64_t at = 0;
         result == MIRROR_OK && (k = next_named_mirror(&t, &options->keyspaces, &at)) != NULL;) {
        result = set_flag(&t, k, KEYSPACE_ACCEPTS_SOURCE);
        if (result != MIRROR_OK || rewind_get_flags(k) < 0) continue;
        has_copy = true;
        mirror_print(k->name, "the mirror will replace this keyspace with the source's data");
    }
    if (result == MIRROR_OK && !has_copy)
        result = target_set_error(&t, MIRROR_FAILED,
                                  "the target has no complete copy of a source; nothing was "
                                  "changed; start the mirror with --replace");
    const int code = result == MIRROR_OK ? 0 : print_problem("%s", t.error);
    target_close(&t);
    return code;
}

/* ---- stopping ---- */

enum mirror_result rewind_fail(struct session *s, const char *keyspace, const char *reason)
{
    char address[CONFIG_ENDPOINT_TEXT_MAX];

    endpoint_format(&s->standby->options->to.server, address);
    return session_fail(s, keyspace, MIRROR_FAILED,
                        "%s; run `sennit mirror --to %s` with --promote to keep this copy, or with "
                        "--accept-source to overwrite it",
                        reason, address);
}

/* Uses a connection of its own, because the session's cache may be in the middle of a plan. */
enum mirror_result rewind_stop_session(struct session *s)
{
    const struct mirror_options *options = s->standby->options;
    struct target t;
    struct target_keyspace *k;
    enum mirror_result result = open_target(&t, &options->to);

    for (uint64_t at = 0;
         result == MIRROR_OK && (k = next_named_mirror(&t, &options->keyspaces, &at)) != NULL;) {
        struct keyspace_state state;
        if (get_saved_state(k, &state) && bytes_equal_str(state.catalog_name, s->feed.catalog_name))
            result = set_flag(&t, k, KEYSPACE_SAW_REWIND);
    }
    if (result != MIRROR_OK) print_problem("cannot record the reason for stopping: %s", t.error);
    target_close(&t);
    return rewind_fail(s, NULL, HISTORY_REWOUND_TEXT);
}

enum mirror_result rewind_check_keyspace(struct session *s, const struct target_keyspace *k)
{
    struct feed_reader *r = &s->feed.reader;
    struct keyspace_state state;
    struct saved_stream saved;

    if (k->record.state != RECORD_AT_CUT || !get_saved_state(k, &state)) return MIRROR_OK;
    enum source_history worst = history_check_position(r, state.catalog_name, state.catalog_id, 0);
    while (worst < HISTORY_UNKNOWN && saved_stream_next(&state.streams, &saved)) {
        const struct bytes id = saved.position.ahead_id.len > 0 ? saved.position.ahead_id
                                                                : saved.position.id;
        const enum source_history history = history_check_position(r, saved.name, id, saved.epoch);
        if (history > worst) worst = history;
    }
    if (worst == HISTORY_UNKNOWN)
        return session_fail(s, NULL, MIRROR_RETRY, "source: %s", r->link.error);
    return worst == HISTORY_REWOUND ||
                   (worst == HISTORY_HAS_GAP && (state.flags & KEYSPACE_SAW_REWIND) != 0)
               ? rewind_stop_session(s)
               : MIRROR_OK;
}
