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

#include "cli/mirror/mirror.h"
#include "cli/status/cluster_snapshot.h"

enum {
    POLL_MS = 20,
    /* A source whose own source had contact this recently is a running mirror. */
    RECENT_CONTACT_MS = 3 * FEED_BLOCK_MS,
};

struct switched {
    struct mirror link; /* Separate connections, because `follower` has a thread. */
    struct mirror *follower;
    bool is_promoted;
    bool was_writable; /* The source had MIRROR no at the start. */
    bool must_undo;
    /* The cursors that the target must reach, one in each line. Empty if not yet read. */
    struct buf goal;
};

static volatile sig_atomic_t is_interrupted;

static void on_signal(int number)
{
    (void)number;
    is_interrupted = 1;
}

/* ---- waiting for the target ---- */

static enum mirror_result add_goal(struct switched *k, struct bytes stream, bool is_final)
{
    struct mirror *m = &k->link;
    struct owned_reply info = {0};
    char name[MIRROR_CURSOR_MAX + 1];

    snprintf(name, sizeof name, "%.*s:raw", (int)stream.len, (const char *)stream.at);
    enum mirror_result result = MIRROR_CALL(m, &m->source.link, &info, "XINFO", "STREAM", name);
    const struct bytes id = row_text(info.reply, "last-generated-id");
    if (result == MIRROR_OK && is_final && row_number(info.reply, "prepared") != 0)
        result = mirror_error(m, MIRROR_RETRY, "the source has prepared transactions");
    if (result == MIRROR_OK)
        buf_putf(&k->goal, "%s %.*s\n", name, (int)id.len, (const char *)id.at);
    /* A resharding has just ended the stream. */
    if (info.reply != NULL && is_code(info.reply, "GONE")) result = MIRROR_RETRY;
    owned_reply_free(&info);
    return result;
}

static enum mirror_result read_goal(struct switched *k, bool is_final)
{
    struct mirror *m = &k->link;
    struct owned_reply streams = {0};
    enum mirror_result result = MIRROR_CALL(m, &m->source.link, &streams, "KEYSPACE", "FEED",
                                            m->keyspace);

    for (uint32_t i = 0; result == MIRROR_OK && i < streams.reply->n; i++)
        result = add_goal(k, value_text(value_at(streams.reply, i)), is_final);
    if (result != MIRROR_OK) k->goal.len = 0;
    owned_reply_free(&streams);
    return result;
}

/* Compares the target's cursors with the goal. Discards a goal for other streams. */
static bool has_reached_goal(struct switched *k, const struct value *shards)
{
    struct bytes rest = buf_bytes(&k->goal);
    const struct value *row = shards + 1;
    struct mirror_cursor have, want;
    bool has_reached = true;

    for (uint32_t i = 0; i < shards->n || rest.len > 0; i++, row += row->span) {
        const uint8_t *end = rest.len > 0 ? memchr(rest.at, '\n', rest.len) : NULL;
        const struct bytes line = {rest.at, end != NULL ? (size_t)(end - rest.at) : 0};
        if (i == shards->n || !mirror_cursor_parse(line, &want) ||
            !mirror_cursor_parse(row_text(row, "cursor"), &have) ||
            !bytes_equal(have.stream, want.stream)) {
            k->goal.len = 0;
            return false;
        }
        has_reached &= !mirror_cursor_is_partial(row_text(row, "cursor")) &&
                       feed_id_compare(have.id, want.id) >= 0;
        rest = (struct bytes){rest.at + line.len + 1, rest.len - line.len - 1};
    }
    return has_reached;
}

static enum mirror_result check_target(struct switched *k, bool is_final)
{
    struct mirror *m = &k->link;

    if (k->follower->result != 0) return mirror_error(m, MIRROR_FAILED, "the mirror has stopped");
    enum mirror_result result = k->goal.len > 0 ? MIRROR_OK : read_goal(k, is_final);
    if (result == MIRROR_OK)
        result = MIRROR_CALL(m, &m->target, &m->shards, "MIRROR", "STATUS", m->keyspace);
    if (result != MIRROR_OK) return result;
    if (!has_reached_goal(k, m->shards.reply))
        return mirror_error(m, MIRROR_RETRY, "the target has not caught up");
    k->goal.len = 0;
    return MIRROR_OK;
}

/* ---- the steps ---- */

static enum mirror_result inspect_source(struct switched *k)
{
    struct mirror *m = &k->link;
    struct owned_reply info = {0};
    enum mirror_result result = MIRROR_CALL(m, &m->source.link, &info, "KEYSPACE", "INFO",
                                            m->keyspace);
    const int64_t contact_ms = row_number(info.reply, "mirror_contact_ms");

    k->was_writable = !mirror_is_read_only(info.reply);
    k->is_promoted = k->follower->result == MIRROR_PROMOTED;
    if (result == MIRROR_OK && k->is_promoted && k->was_writable)
        result = mirror_error(m, MIRROR_FAILED,
                              "the target has already been promoted, but the source is "
                              "writable; their data may differ");
    if (result == MIRROR_OK && !k->is_promoted && contact_ms >= 0 && contact_ms < RECENT_CONTACT_MS)
        result = mirror_error(m, MIRROR_FAILED,
                              "the source is itself a running mirror; switch over to the "
                              "source first");
    owned_reply_free(&info);
    return result;
}

static enum mirror_result set_read_only(struct switched *k, struct link *l, const char *value)
{
    return MIRROR_CALL(&k->link, l, NULL, "KEYSPACE", "ALTER", k->link.keyspace, "MIRROR", value);
}

static enum mirror_result catch_up(struct switched *k)
{
    return check_target(k, false);
}

static enum mirror_result stop_writes(struct switched *k)
{
    const bool had_tried = k->must_undo;
    const enum mirror_result result = set_read_only(k, &k->link.source.link, "yes");

    k->must_undo = k->was_writable && (had_tried || result != MIRROR_FAILED);
    if (result == MIRROR_OK) mirror_report(&k->link, "the source is read-only");
    return result;
}

static enum mirror_result drain(struct switched *k)
{
    return check_target(k, true);
}

static enum mirror_result promote(struct switched *k)
{
    return set_read_only(k, &k->link.target, "no");
}

static enum mirror_result allow_writes(struct switched *k)
{
    return set_read_only(k, &k->link.source.link, "no");
}

/* Repeats a step for each keyspace that is not promoted, until the step succeeds. Prints an
 * error and returns false if the step fails, `end_ms` has passed or a signal has arrived. */
static bool run_step(struct switched *all, uint32_t n,
                     enum mirror_result (*step)(struct switched *k), uint64_t end_ms)
{
    for (struct switched *k = all; k < all + n; k++) {
        enum mirror_result result = k->is_promoted ? MIRROR_OK : step(k);
        for (; result == MIRROR_RETRY && clock_ms() < end_ms && !is_interrupted; result = step(k))
            sleep_ms(POLL_MS);
        if (result == MIRROR_OK) continue;
        problem("%s: %s%s", k->link.keyspace,
                result != MIRROR_RETRY ? ""
                : is_interrupted       ? "interrupted: "
                                       : "timed out: ",
                k->link.error);
        return false;
    }
    return true;
}

static void undo(struct switched *all, uint32_t n, uint64_t timeout_ms)
{
    is_interrupted = 0;
    for (struct switched *k = all; k < all + n; k++) {
        if (k->must_undo && run_step(k, 1, allow_writes, clock_ms() + timeout_ms))
            mirror_report(&k->link, "the source is writable again");
        else if (k->must_undo || (!k->was_writable && !k->is_promoted))
            problem("%s: the source may still be read-only; repeat the switchover, or send "
                    "KEYSPACE ALTER %s MIRROR no to the source",
                    k->link.keyspace, k->link.keyspace);
    }
}

static int switch_all(struct switched *all, uint32_t n, uint64_t timeout_ms)
{
    if (!run_step(all, n, inspect_source, clock_ms() + timeout_ms) ||
        !run_step(all, n, catch_up, UINT64_MAX))
        return 1;
    signal(SIGINT, on_signal);
    signal(SIGTERM, on_signal);
    const uint64_t end_ms = clock_ms() + timeout_ms;
    if (!run_step(all, n, stop_writes, end_ms) || !run_step(all, n, drain, end_ms)) {
        undo(all, n, timeout_ms > CALL_TIMEOUT_MS ? timeout_ms : CALL_TIMEOUT_MS);
        return 1;
    }
    if (!run_step(all, n, promote, clock_ms() + timeout_ms))
        return problem("the sources stay read-only, because a target may be writable; run "
                       "this command again");
    for (uint32_t i = 0; i < n; i++)
        mirror_report(&all[i].link, "switched over; send the clients to the target");
    return 0;
}

int mirror_switch(struct mirror *mirrors, uint32_t n)
{
    struct switched *all = calloc(n, sizeof *all);
    uint32_t n_open = 0;
    int code = 0;

    check(all != NULL);
    for (; n_open < n && code == 0; n_open++) {
        struct switched *k = &all[n_open];
        k->follower = &mirrors[n_open];
        if (mirror_open(&k->link, k->follower->options, k->follower->keyspace) != MIRROR_OK)
            code = problem("%s", k->link.error);
        k->goal = buf_new(&k->link.mem);
    }
    if (code == 0) code = switch_all(all, n, mirrors[0].options->timeout_ms);
    for (uint32_t i = 0; i < n_open; i++) {
        buf_free(&all[i].goal);
        mirror_close(&all[i].link);
    }
    free(all);
    return code;
}
