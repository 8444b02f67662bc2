/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the reports of the sources that this server leads to the meta leader, all in one
 * RESHARD_REPORT command, and keeps the progress from the reply. A server that leads no
 * source sends the command without reports. docs/internals/wire-format.md has the bytes. */
#include "base/minmax.h"
#include "context/out_of_space.h"
#include "controller/reshard/control.h"
#include "meta/reshard.h"
#include "route/request/request.h"
#include "shard/commit_clock.h"

enum {
    REPEAT_MS = 200,
    PROGRESS_QUERY_INTERVAL_MS = 500,
    /* Maximum number of unanswered RESHARD_REPORT commands. A state change is reported without
     * waiting for earlier replies, because one lost reply would otherwise make the cutover round
     * fail. */
    IN_FLIGHT_MAX = 4,
    STATE_HAS_AWAITED = 0x80, /* Set in the state's byte if the report ends with `awaited`. */
};

struct reshard_reporter {
    uint32_t staging;    /* The attempt that `reports` and `progress` belong to. */
    struct hmap reports; /* Maps a group id to its newest struct reshard_report. */
    bool is_urgent; /* The state of a source shard has changed since the last report was sent. */
    uint32_t n_in_flight;
    struct instant sent_at;
    struct reshard_progress progress;
    enum reshard_phase phase; /* The phase in the previous iteration. */
};

/* ---- encoding ---- */

static void encode_reshard_report(struct buf *out, const struct reshard_report *r)
{
    buf_put_u32(out, r->group.v);
    buf_put_u32(out, r->staging);
    buf_put_u64(out, r->term.v);
    buf_put_u8(out, (uint8_t)(r->state | (r->awaited.v != 0 ? STATE_HAS_AWAITED : 0)));
    buf_put_u8(out, (uint8_t)r->failure);
    buf_put_u64(out, r->round);
    buf_put_u64(out, r->keys_sent);
    buf_put_u64(out, r->keys_total);
    buf_put_u64(out, r->bytes_sent);
    buf_put_u64(out, r->lag_bytes);
    if (r->awaited.v != 0) buf_put_u32(out, r->awaited.v);
    if (reshard_failure_is_permanent(r->failure))
        buf_put_blob(out, failed_key_for(&r->failed_key, VIEWER_CLUSTER));
}

static bool decode_failed_key(struct cursor *in, struct reshard_report *out)
{
    struct bytes key = BYTES_OF("");

    if (reshard_failure_is_permanent(out->failure) && !get_blob(in, &key)) return false;
    out->failed_key = failed_key_of(key);
    return true;
}

bool reshard_report_decode(struct cursor *in, struct reshard_report *out)
{
    uint8_t state, failure;

    if (!get_u32(in, &out->group.v) || !get_u32(in, &out->staging) || !get_u64(in, &out->term.v) ||
        !get_u8(in, &state) || !get_u8(in, &failure))
        return false;
    const bool has_awaited = (state & STATE_HAS_AWAITED) != 0;
    state &= (uint8_t)~STATE_HAS_AWAITED;
    out->awaited.v = 0;
    if (state == 0 || state >= RESHARD_STATE_END || failure >= RESHARD_FAILURE_END) return false;
    out->state = (enum reshard_state)state;
    out->failure = (enum reshard_failure)failure;
    return get_u64(in, &out->round) && get_u64(in, &out->keys_sent) &&
           get_u64(in, &out->keys_total) && get_u64(in, &out->bytes_sent) &&
           get_u64(in, &out->lag_bytes) &&
           (!has_awaited || (get_u32(in, &out->awaited.v) && out->awaited.v != 0)) &&
           decode_failed_key(in, out);
}

void reshard_write_progress_reply(struct reply *reply, uint32_t staging,
                                  const struct reshard_progress *progress)
{
    struct buf out = buf_new(reply->out->mem);

    buf_put_u32(&out, staging);
    buf_put_u32(&out, progress->percent);
    buf_put_u64(&out, progress->keys_sent);
    buf_put_u64(&out, progress->keys_total);
    buf_put_u64(&out, progress->bytes_sent);
    buf_put_u64(&out, progress->lag_bytes);
    if (progress->awaited.v != 0) buf_put_u32(&out, progress->awaited.v);
    reply_bulk(reply, buf_bytes(&out));
    buf_free(&out);
}

static bool decode_reshard_progress(struct bytes reply, uint32_t *staging,
                                    struct reshard_progress *out)
{
    struct cursor in = cursor_of(reply);
    struct bytes bulk;

    if (!reply_read_bulk(&in, &bulk)) return false;
    in = cursor_of(bulk);
    out->awaited.v = 0;
    return get_u32(&in, staging) && get_u32(&in, &out->percent) && get_u64(&in, &out->keys_sent) &&
           get_u64(&in, &out->keys_total) && get_u64(&in, &out->bytes_sent) &&
           get_u64(&in, &out->lag_bytes) &&
           (cursor_remaining(&in) == 0 || get_u32(&in, &out->awaited.v));
}

/* ---- the stored reports ---- */

static void clear_reports(struct server *s, struct reshard_reporter *reporter)
{
    void *report;

    for (uint64_t at = 0; (report = hmap_next_value(&reporter->reports, &at)) != NULL;)
        mem_free(s->mem, report, sizeof(struct reshard_report));
    hmap_free(&reporter->reports);
    reporter->reports = hmap_new(s->mem);
}

/* Returns this server's reporting state, after discarding anything left from an earlier resharding
 * attempt. */
static struct reshard_reporter *get_reporter(struct server *s)
{
    struct reshard_reporter *reporter = s->controller->reshard_reporter;

    if (reporter == NULL) {
        reporter = s->controller->reshard_reporter = mem_alloc_zeroed(s->mem, sizeof *reporter);
        reporter->reports = hmap_new(s->mem);
    }
    if (reporter->staging != s->meta.reshard.staging) {
        clear_reports(s, reporter);
        reporter->staging = s->meta.reshard.staging;
        reporter->progress = (struct reshard_progress){.percent = 0};
    }
    return reporter;
}

void reshard_report_send(struct server *s, const struct reshard_report *report)
{
    if (s->meta.reshard.phase == RESHARD_IDLE || report->staging != s->meta.reshard.staging) return;
    struct reshard_reporter *reporter = get_reporter(s);
    struct reshard_report *stored = hmap_find(&reporter->reports, report->group.v);

    if (stored == NULL) {
        stored = mem_alloc_zeroed(s->mem, sizeof *stored);
        hmap_put(&reporter->reports, report->group.v, stored);
    }
    reporter->is_urgent |= stored->state != report->state || stored->round != report->round;
    *stored = *report;
}

struct reshard_progress reshard_get_progress(const struct server *s)
{
    const struct reshard_reporter *reporter = s->controller->reshard_reporter;
    struct reshard_progress progress = {.percent = 0};

    if (reporter != NULL && reporter->staging == s->meta.reshard.staging)
        progress = reporter->progress;
    if (s->meta.reshard.phase == RESHARD_SEALING || s->meta.reshard.phase == RESHARD_CLEANING)
        progress.percent = 100;
    if (s->meta.reshard.phase == RESHARD_CLEANING) progress.lag_bytes = progress.awaited.v = 0;
    return progress;
}

void reshard_reporter_free(struct server *s)
{
    struct reshard_reporter *reporter = s->controller->reshard_reporter;

    if (reporter == NULL) return;
    clear_reports(s, reporter);
    hmap_free(&reporter->reports);
    mem_free(s->mem, reporter, sizeof *reporter);
    s->controller->reshard_reporter = NULL;
}

/* ---- sending ---- */

/* Errors are ignored, because the command is repeated. */
static void on_report_reply(struct server *s, struct request *r, const struct forward_reply *reply,
                            enum error_code outcome)
{
    struct reshard_reporter *reporter = s->controller->reshard_reporter;
    struct reshard_progress progress;
    uint32_t staging;

    (void)r;
    if (reporter == NULL) return;
    reporter->n_in_flight--;
    if (outcome == ERROR_NONE && decode_reshard_progress(reply->bytes, &staging, &progress) &&
        staging == reporter->staging)
        reporter->progress = progress;
}

static bool leads_in_reported_term(const struct server *s, const struct reshard_report *report)
{
    const struct group_state *gs = server_group_state_find(s, report->group);

    return group_state_is_leader(gs) && shard_term(gs->shard).v == report->term.v;
}

/* Returns a destination that this server cannot write for lack of disk space, or NULL. The
 * sources do not notice a full disk of a follower. */
static const struct meta_shard *find_full_destination(const struct server *s)
{
    const struct meta_shard *d;

    if (!out_of_space_is_active(s) || !meta_reshard_is_copying(&s->meta)) return NULL;
    for (uint32_t i = 0; (d = meta_keyspace_shard_at(&s->meta, s->meta.staging.id, i)) != NULL; i++)
        if (meta_shard_has_member(d, s->identity.server)) return d;
    return NULL;
}

/* Returns a time that is not before any write of a source that has sent END, or else 0. */
static int64_t end_time_ms(const struct server *s, const struct reshard_report *report)
{
    const struct shard *source = server_group_state_find(s, report->group)->shard;

    return report->state == RESHARD_STATE_ENDED && shard_has_commit_times(source)
               ? shard_latest_write_ms(source, s->wall)
               : 0;
}

static void send_reports(struct server *s, struct reshard_reporter *reporter)
{
    const struct meta_shard *full = find_full_destination(s);
    struct buf encoded = buf_new(s->mem);
    int64_t time_ms = 0;
    void *report;

    for (uint64_t at = 0; (report = hmap_next_value(&reporter->reports, &at)) != NULL;) {
        if (!leads_in_reported_term(s, report)) continue;
        encode_reshard_report(&encoded, report);
        time_ms = max_i64(time_ms, end_time_ms(s, report));
    }
    if (full != NULL)
        encode_reshard_report(&encoded, &(struct reshard_report){.group = full->group,
                                                                 .staging = reporter->staging,
                                                                 .state = RESHARD_STATE_NO_SPACE});
    const struct meta_command command = {
        .kind = time_ms != 0 ? META_COMMAND_RESHARD_REPORT_AT : META_COMMAND_RESHARD_REPORT,
        .reports = buf_bytes(&encoded),
        .time_ms = time_ms,
    };
    struct request *r = request_new_meta_command(s, 2, &command);
    buf_free(&encoded);
    reporter->is_urgent = false;
    reporter->sent_at = s->now;
    reporter->n_in_flight++;
    r->on_done = on_report_reply;
    request_submit(s, r);
}

void reshard_report_expired_shard(struct server *s, struct group_id group)
{
    struct buf encoded = buf_new(s->mem);

    encode_reshard_report(&encoded,
                          &(struct reshard_report){.group = group, .state = RESHARD_STATE_EXPIRED});
    request_submit(
        s, request_new_meta_command(s, 2,
                                    &(struct meta_command){.kind = META_COMMAND_RESHARD_REPORT,
                                                           .reports = buf_bytes(&encoded)}));
    buf_free(&encoded);
}

/* Makes the meta leader send a new phase to the other voters immediately, because clients wait
 * during a round. Raft would delay the commit index by a tenth of the heartbeat interval, but the
 * heartbeats of a read round carry that index. */
static void announce_new_phase(struct server *s, struct reshard_reporter *reporter)
{
    if (reporter->phase == s->meta.reshard.phase) return;
    reporter->phase = s->meta.reshard.phase;
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    if (!group_state_is_leader(gs)) return;
    (void)shard_request_read_index(gs->shard, s->now);
    group_state_mark_dirty(s, gs);
}

void reshard_reports_on_iteration(struct server *s)
{
    struct reshard_reporter *reporter = get_reporter(s);
    const uint64_t pause_ms = reporter->reports.count > 0 ? REPEAT_MS : PROGRESS_QUERY_INTERVAL_MS;
    const bool is_due = reporter->n_in_flight == 0 &&
                        s->now.ns >= reporter->sent_at.ns + pause_ms * NS_PER_MS;
    if (is_due || (reporter->is_urgent && reporter->n_in_flight < IN_FLIGHT_MAX))
        send_reports(s, reporter);
    announce_new_phase(s, reporter);
}
