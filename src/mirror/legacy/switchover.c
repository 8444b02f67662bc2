/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the steps of `sennit mirror --switch` (mirror/switch/switch.h) below feature level 5.
 * The target has every write when its cursors are at the ends of the source's logs. Those clusters
 * cannot be compared. */
#include <stdio.h>

#include "mirror/legacy/legacy.h"
#include "mirror/switch/switch.h"

struct legacy_switch {
    struct mirror_switch base;
    struct mirror *mirrors;
    uint32_t n_mirrors;
    uint32_t current; /* The earlier keyspaces have completed the current step. */
    bool is_promoted[CLI_ARGS_MAX], was_read_only[CLI_ARGS_MAX];
    /* The cursors that the current keyspace must reach, one in each line. Empty if not yet read. */
    struct buf goal_cursors;
};

static enum mirror_result add_goal_cursor(struct legacy_switch *w, struct bytes stream,
                                          bool is_final)
{
    struct mirror_switch *m = &w->base;
    char name[MIRROR_CURSOR_MAX + 1];

    snprintf(name, sizeof name, "%.*s:raw", BYTES_ARGS(stream));
    const struct resp_value *info = feed_reader_query(&m->source,
                                                      COMMAND_WORDS("XINFO", "STREAM", name));
    if (info == NULL) {
        const enum mirror_result result = mirror_switch_fail_in_source(m);
        /* GONE means that a resharding has just ended the stream. */
        return strstr(m->source.link.error, "GONE") != NULL ? MIRROR_RETRY : result;
    }
    if (is_final && row_get_integer(info, "prepared") != 0)
        return target_set_error(&m->target, MIRROR_RETRY, "the source has prepared transactions");
    const struct bytes id = row_get_text(info, "last-generated-id");
    buf_putf(&w->goal_cursors, "%s %.*s\n", name, BYTES_ARGS(id));
    return MIRROR_OK;
}

static enum mirror_result fetch_goal_cursors(struct legacy_switch *w, const char *keyspace,
                                             bool is_final)
{
    struct feed_reader *source = &w->base.source;
    enum mirror_result result = MIRROR_OK;
    struct owned_reply streams;

    if (feed_reader_query(source, COMMAND_WORDS("KEYSPACE", "FEED", keyspace)) == NULL)
        return mirror_switch_fail_in_source(&w->base);
    resp_client_take_reply(&source->link.client, &streams);
    for (uint32_t i = 0; result == MIRROR_OK && i < streams.reply->n; i++)
        result = add_goal_cursor(w, value_text(value_array_at(streams.reply, i)), is_final);
    if (result != MIRROR_OK) w->goal_cursors.len = 0;
    owned_reply_free(&streams);
    return result;
}

/* Returns whether the target's cursors have reached `goal_cursors`. Discards `goal_cursors` if they
 * name other streams than the target's cursors. */
static bool has_reached_goal(struct legacy_switch *w, const struct resp_value *shards)
{
    struct bytes rest = buf_bytes(&w->goal_cursors), line;
    const struct resp_value *row = shards + 1;
    struct mirror_cursor have, want;
    bool has_reached = true;

    for (uint32_t i = 0; i < shards->n || rest.len > 0; i++, row += row->span) {
        if (i == shards->n || !bytes_pop_until(&rest, '\n', &line) ||
            !mirror_cursor_parse(line, &want) ||
            !mirror_cursor_parse(row_get_text(row, "cursor"), &have) ||
            !bytes_equal(have.stream, want.stream)) {
            w->goal_cursors.len = 0;
            return false;
        }
        has_reached &= !mirror_cursor_is_partial(row_get_text(row, "cursor")) &&
                       feed_id_compare(have.id, want.id) >= 0;
    }
    return has_reached;
}

static enum mirror_result check_caught_up(struct legacy_switch *w, const char *keyspace,
                                          bool is_final)
{
    struct target *t = &w->base.target;

    if (w->mirrors[w->current].result != 0)
        return target_set_error(t, MIRROR_FAILED, "the mirror has stopped");
    enum mirror_result result = w->goal_cursors.len > 0 ? MIRROR_OK
                                                        : fetch_goal_cursors(w, keyspace, is_final);
    if (result == MIRROR_OK) result = TARGET_CALL(t, -1, "MIRROR", "STATUS", keyspace);
    if (result != MIRROR_OK) return result;
    if (!has_reached_goal(w, t->reply))
        return target_set_error(t, MIRROR_RETRY, "the target has not caught up");
    w->goal_cursors.len = 0;
    return MIRROR_OK;
}

static enum mirror_result run_keyspace_step(struct legacy_switch *w, enum switch_step step)
{
    const uint32_t i = w->current;
    const char *name = w->mirrors[i].keyspace;

    if (step == STEP_INSPECT) {
        w->is_promoted[i] = w->mirrors[i].result == MIRROR_PROMOTED;
        return mirror_switch_inspect(&w->base, name, w->is_promoted[i], &w->was_read_only[i]);
    }
    if (w->is_promoted[i]) return MIRROR_OK;
    switch ((int)step) {
    case STEP_CATCH_UP: return check_caught_up(w, name, false);
    case STEP_FREEZE: return mirror_switch_freeze(&w->base, name, w->was_read_only[i]);
    case STEP_DRAIN: return check_caught_up(w, name, true);
    case STEP_PROMOTE:
        return TARGET_CALL(&w->base.target, -1, "KEYSPACE", "ALTER", name, "MIRROR", "no");
    }
    return MIRROR_OK;
}

static enum mirror_result run_step(void *context, enum switch_step step)
{
    struct legacy_switch *w = context;
    struct target *t = &w->base.target;

    for (; w->current < w->n_mirrors; w->current++) {
        const enum mirror_result result = run_keyspace_step(w, step);
        if (result != MIRROR_OK)
            return target_set_error(t, result, "%s: %s", w->mirrors[w->current].keyspace, t->error);
    }
    w->current = 0;
    return MIRROR_OK;
}

int mirror_run_switchover(struct mirror *mirrors, uint32_t n)
{
    struct legacy_switch w = {
        .base = {.run_step = run_step, .context = &w}, .mirrors = mirrors, .n_mirrors = n};
    bool ok = mirror_switch_open(&w.base, mirrors->options);

    w.goal_cursors = buf_new(&w.base.target.mem);
    w.base.driver.skips_comparison = true;
    ok = ok && switchover_run(&w.base.driver);
    for (uint32_t i = 0; ok && i < n; i++)
        mirror_print(mirrors[i].keyspace, "switched over; send the clients to the target");
    buf_free(&w.goal_cursors);
    mirror_switch_close(&w.base);
    return ok ? 0 : 1;
}
