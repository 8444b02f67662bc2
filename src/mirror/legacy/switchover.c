/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit mirror --switch`, which moves the writes to the target without losing any.
 *
 *  1. Wait until the mirrors have caught up, so that the next step is short.
 *  2. Set MIRROR yes on the sources. Once that is acknowledged, no write and no prepare
 *     succeeds there, and nothing expires.
 *  3. Wait until no source has a prepared transaction, and the mirrors have the end of each
 *     source's log.
 *  4. Promote the mirrors.
 *
 * A failure or a signal in steps 2 and 3 makes the sources writable again. That never happens
 * after step 4 has begun, because a promotion may succeed without a reply. Both sides are
 * then never writable together, and running the command again completes the switchover. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "libclient/report.h"
#include "mirror/legacy/legacy.h"

enum {
    POLL_MS = 20,
    /* The source counts as a running mirror of a third cluster if it had contact with that cluster
     * within this time. */
    RECENT_CONTACT_MS = 3 * FEED_BLOCK_MS,
};

struct keyspace_switchover {
    /* The switchover's own connections. Those of `follower` are in use by another thread. */
    struct mirror control;
    struct mirror *follower;
    bool is_promoted;
    bool was_writable; /* The source had MIRROR no at the start. */
    bool must_undo;
    /* The cursors that the target must reach, one in each line. Empty if not yet read. */
    struct buf goal_cursors;
};

static volatile sig_atomic_t is_interrupted;

static void on_interrupt_signal(int number)
{
    (void)number;
    is_interrupted = 1;
}

/* ---- waiting for the target ---- */

static enum mirror_result add_goal_cursor(struct keyspace_switchover *k, struct bytes stream,
                                          bool is_final)
{
    struct mirror *m = &k->control;
    struct owned_reply info = {0};
    char name[MIRROR_CURSOR_MAX + 1];

    snprintf(name, sizeof name, "%.*s:raw", (int)stream.len, (const char *)stream.at);
    enum mirror_result result = MIRROR_CALL(m, &m->source.link, &info, "XINFO", "STREAM", name);
    const struct bytes id = row_get_text(info.reply, "last-generated-id");
    if (result == MIRROR_OK && is_final && row_get_integer(info.reply, "prepared") != 0)
        result = mirror_set_error(m, MIRROR_RETRY, "the source has prepared transactions");
    if (result == MIRROR_OK)
        buf_putf(&k->goal_cursors, "%s %.*s\n", name, (int)id.len, (const char *)id.at);
    /* A resharding has just ended the stream. */
    if (info.reply != NULL && has_error_code(info.reply, "GONE")) result = MIRROR_RETRY;
    owned_reply_free(&info);
    return result;
}

static enum mirror_result fetch_goal_cursors(struct keyspace_switchover *k, bool is_final)
{
    struct mirror *m = &k->control;
    struct owned_reply streams = {0};
    enum mirror_result result = MIRROR_CALL(m, &m->source.link, &streams, "KEYSPACE", "FEED",
                                            m->keyspace);

    for (uint32_t i = 0; result == MIRROR_OK && i < streams.reply->n; i++)
        result = add_goal_cursor(k, value_text(value_array_at(streams.reply, i)), is_final);
    if (result != MIRROR_OK) k->goal_cursors.len = 0;
    owned_reply_free(&streams);
    return result;
}

/* Returns whether the target's cursors have reached `goal_cursors`. Discards `goal_cursors` if they
 * name other streams than the target's cursors. */
static bool has_reached_goal(struct keyspace_switchover *k, const struct resp_value *shards)
{
    struct bytes rest = buf_bytes(&k->goal_cursors);
    const struct resp_value *row = shards + 1;
    struct mirror_cursor have, want;
    bool has_reached = true;

    for (uint32_t i = 0; i < shards->n || rest.len > 0; i++, row += row->span) {
        const uint8_t *end = rest.len > 0 ? memchr(rest.at, '\n', rest.len) : NULL;
        const struct bytes line = {rest.at, end != NULL ? (size_t)(end - rest.at) : 0};
        if (i == shards->n || !mirror_cursor_parse(line, &want) ||
            !mirror_cursor_parse(row_get_text(row, "cursor"), &have) ||
            !bytes_equal(have.stream, want.stream)) {
            k->goal_cursors.len = 0;
            return false;
        }
        has_reached &= !mirror_cursor_is_partial(row_get_text(row, "cursor")) &&
                       feed_id_compare(have.id, want.id) >= 0;
        rest = (struct bytes){rest.at + line.len + 1, rest.len - line.len - 1};
    }
    return has_reached;
}

static enum mirror_result check_target_caught_up(struct keyspace_switchover *k, bool is_final)
{
    struct mirror *m = &k->control;

    if (k->follower->result != 0)
        return mirror_set_error(m, MIRROR_FAILED, "the mirror has stopped");
    enum mirror_result result = k->goal_cursors.len > 0 ? MIRROR_OK
                                                        : fetch_goal_cursors(k, is_final);
    if (result == MIRROR_OK)
        result = MIRROR_CALL(m, &m->target, &m->target_shards, "MIRROR", "STATUS", m->keyspace);
    if (result != MIRROR_OK) return result;
    if (!has_reached_goal(k, m->target_shards.reply))
        return mirror_set_error(m, MIRROR_RETRY, "the target has not caught up");
    k->goal_cursors.len = 0;
    return MIRROR_OK;
}

/* ---- the steps ---- */

static enum mirror_result inspect_source(struct keyspace_switchover *k)
{
    struct mirror *m = &k->control;
    struct owned_reply info = {0};
    enum mirror_result result = MIRROR_CALL(m, &m->source.link, &info, "KEYSPACE", "INFO",
                                            m->keyspace);
    const int64_t contact_ms = row_get_integer(info.reply, "mirror_contact_ms");

    k->was_writable = !mirror_is_read_only(info.reply);
    k->is_promoted = k->follower->result == MIRROR_PROMOTED;
    if (result == MIRROR_OK && k->is_promoted && k->was_writable)
        result = mirror_set_error(m, MIRROR_FAILED,
                                  "the target has already been promoted, but the source is "
                                  "writable; their data may differ");
    if (result == MIRROR_OK && !k->is_promoted && contact_ms >= 0 && contact_ms < RECENT_CONTACT_MS)
        result = mirror_set_error(m, MIRROR_FAILED,
                                  "the source is itself a running mirror; switch over to the "
                                  "source first");
    owned_reply_free(&info);
    return result;
}

static enum mirror_result set_read_only(struct keyspace_switchover *k, struct cluster_link *l,
                                        const char *value)
{
    return MIRROR_CALL(&k->control, l, NULL, "KEYSPACE", "ALTER", k->control.keyspace, "MIRROR",
                       value);
}

static enum mirror_result check_initial_catch_up(struct keyspace_switchover *k)
{
    return check_target_caught_up(k, false);
}

static enum mirror_result make_source_read_only(struct keyspace_switchover *k)
{
    const bool had_tried = k->must_undo;
    const enum mirror_result result = set_read_only(k, &k->control.source.link, "yes");

    k->must_undo = k->was_writable && (had_tried || result != MIRROR_FAILED);
    if (result == MIRROR_OK) mirror_print_status(&k->control, "the source is read-only");
    return result;
}

static enum mirror_result check_final_catch_up(struct keyspace_switchover *k)
{
    return check_target_caught_up(k, true);
}

static enum mirror_result promote_target(struct keyspace_switchover *k)
{
    return set_read_only(k, &k->control.target, "no");
}

static enum mirror_result make_source_writable(struct keyspace_switchover *k)
{
    return set_read_only(k, &k->control.source.link, "no");
}

/* Repeats a step for each keyspace that is not promoted, until the step succeeds. Prints an
 * error and returns false if the step fails, `end_ms` has passed or a signal has arrived. */
static bool run_switchover_step(struct keyspace_switchover *all, uint32_t n,
                                enum mirror_result (*step)(struct keyspace_switchover *k),
                                uint64_t end_ms)
{
    for (struct keyspace_switchover *k = all; k < all + n; k++) {
        enum mirror_result result = k->is_promoted ? MIRROR_OK : step(k);
        for (; result == MIRROR_RETRY && clock_ms() < end_ms && !is_interrupted; result = step(k))
            sleep_ms(POLL_MS);
        if (result == MIRROR_OK) continue;
        print_problem("%s: %s%s", k->control.keyspace,
                      result != MIRROR_RETRY ? ""
                      : is_interrupted       ? "interrupted: "
                                             : "timed out: ",
                      k->control.error);
        return false;
    }
    return true;
}

static void undo_switchover(struct keyspace_switchover *all, uint32_t n, uint64_t timeout_ms)
{
    is_interrupted = 0;
    for (struct keyspace_switchover *k = all; k < all + n; k++) {
        if (k->must_undo &&
            run_switchover_step(k, 1, make_source_writable, clock_ms() + timeout_ms))
            mirror_print_status(&k->control, "the source is writable again");
        else if (k->must_undo || (!k->was_writable && !k->is_promoted))
            print_problem("%s: the source may still be read-only; repeat the switchover, or send "
                          "KEYSPACE ALTER %s MIRROR no to the source",
                          k->control.keyspace, k->control.keyspace);
    }
}

static int switch_all_keyspaces(struct keyspace_switchover *all, uint32_t n, uint64_t timeout_ms)
{
    if (!run_switchover_step(all, n, inspect_source, clock_ms() + timeout_ms) ||
        !run_switchover_step(all, n, check_initial_catch_up, UINT64_MAX))
        return 1;
    signal(SIGINT, on_interrupt_signal);
    signal(SIGTERM, on_interrupt_signal);
    const uint64_t end_ms = clock_ms() + timeout_ms;
    if (!run_switchover_step(all, n, make_source_read_only, end_ms) ||
        !run_switchover_step(all, n, check_final_catch_up, end_ms)) {
        undo_switchover(all, n, timeout_ms > CALL_TIMEOUT_MS ? timeout_ms : CALL_TIMEOUT_MS);
        return 1;
    }
    if (!run_switchover_step(all, n, promote_target, clock_ms() + timeout_ms))
        return print_problem("the sources stay read-only, because a target may be writable; run "
                             "this command again");
    for (uint32_t i = 0; i < n; i++)
        mirror_print_status(&all[i].control, "switched over; send the clients to the target");
    return 0;
}

int mirror_run_switchover(struct mirror *mirrors, uint32_t n)
{
    struct keyspace_switchover *all = calloc(n, sizeof *all);
    uint32_t n_open = 0;
    int code = 0;

    check(all != NULL);
    for (; n_open < n && code == 0; n_open++) {
        struct keyspace_switchover *k = &all[n_open];
        k->follower = &mirrors[n_open];
        if (mirror_open(&k->control, k->follower->options, k->follower->keyspace) != MIRROR_OK)
            code = print_problem("%s", k->control.error);
        k->goal_cursors = buf_new(&k->control.mem);
    }
    if (code == 0) code = switch_all_keyspaces(all, n, mirrors[0].options->timeout_ms);
    for (uint32_t i = 0; i < n_open; i++) {
        buf_free(&all[i].goal_cursors);
        mirror_close(&all[i].control);
    }
    free(all);
    return code;
}
