/* SPDX-License-Identifier: Apache-2.0 */
/* Sends and receives clock readings, and feeds them to the algorithm in clock.h.
 *
 * A server with a wrong wall clock gets the cluster time from the others, so keys do not
 * expire early under its leadership. But the server depends on the others for that, and
 * therefore transfers leadership as soon as another server can lead
 * (controller/reconcile/membership.c), and is not chosen as a preferred leader. Voting is not
 * affected.
 *
 * The cluster time is saved periodically (storage key "C", u64 ms). The saved time is
 * used only when servers start together with differing clocks, so that a clock that was
 * reset to the past does not win.
 *
 *    CLOCK body: u8 bits (1 the time is agreed, 2 the wall clock is wrong),
 *                u64 monotonic clock, u64 wall clock, u64 cluster time; all in ms */
#include <stdio.h>

#include "peer/peer_state.h"

enum {
    /* Lowest feature level (protocol version) at which servers exchange CLOCK
     * messages. */
    CLOCK_FEATURE = 2,
    SEND_INTERVAL_MS = 1000,
    /* Interval for sending clock readings until the cluster time is first agreed. It is
     * short, because keys cannot expire before then. */
    STARTUP_SEND_INTERVAL_MS = 100,
    READING_VALID_MS = 10000,
    SAVE_INTERVAL_MS = 300000,
    /* The minimum time between updates of the cluster time, per server in the cluster. See
     * update_time_unless_recent(). */
    UPDATE_PAUSE_US_PER_SERVER = 500,
    UNTHROTTLED_SERVERS_MAX = 16,
    BIT_AGREED = 1,
    BIT_SKEWED = 2,
    SKEW_TEXT_MAX = 32,
};

struct clock_job {
    struct kv_job job;
    uint8_t value[8];
};

static bool cluster_exchanges_readings(const struct server *s)
{
    return s->meta.cluster.feature_level >= CLOCK_FEATURE;
}

static bool get_ms(struct cursor *in, int64_t *out)
{
    return get_timestamp(in, out) && *out < CLOCK_MS_END;
}

/* ---- the saved time ---- */

struct wall_time clock_sync_cluster_time(struct server *s, struct instant now,
                                         struct wall_time wall)
{
    return clock_cluster_time(&s->peer->clock, now, wall);
}

int64_t clock_sync_local_wall_ms(const struct server *s)
{
    return s->peer->clock.wall_offset_ms + (int64_t)(s->now.ns / NS_PER_MS);
}

void clock_sync_load_saved_time(struct server *s)
{
    struct bytes value;

    if (!s->config.kv.ops->get(s->kv_reader, BYTES_OF("C"), &value)) return;
    struct cursor in = cursor_of(value);
    if (!get_ms(&in, &s->peer->clock.saved_ms)) s->peer->clock.saved_ms = 0;
}

static int run_save_job(struct kv_job *job, struct kv_txn *txn)
{
    struct clock_job *j = (struct clock_job *)(void *)job;

    return job->ops->put(txn, BYTES_OF("C"), (struct bytes){j->value, sizeof j->value});
}

static void save_cluster_time(struct server *s)
{
    if (!s->peer->clock.is_agreed || !cluster_exchanges_readings(s) || s->peer->clock_job != NULL)
        return;
    if (s->peer->clock_saved_at.ns != 0 &&
        s->now.ns < s->peer->clock_saved_at.ns + SAVE_INTERVAL_MS * NS_PER_MS)
        return;
    s->peer->clock_saved_at = s->now;
    s->peer->clock_job = mem_alloc_zeroed(s->mem, sizeof *s->peer->clock_job);
    store_u64le(s->peer->clock_job->value,
                (uint64_t)clock_read(&s->peer->clock, s->now).cluster_time_ms);
    s->peer->clock_job->job = (struct kv_job){
        .run = run_save_job, .writes = true, .ops = s->config.kv.ops, .id = ++s->next_job};
    server_add_action(s, SERVER_JOB)->job = &s->peer->clock_job->job;
    s->n_jobs++;
}

/* A save that failed for lack of disk space is not retried, because the next periodic
 * save is soon enough. */
bool clock_sync_on_job_done(struct server *s, const struct kv_job *job)
{
    if (s->peer->clock_job == NULL || job != &s->peer->clock_job->job) return false;
    clock_sync_free(s);
    return true;
}

void clock_sync_free(struct server *s)
{
    if (s->peer->clock_job != NULL)
        mem_free(s->mem, s->peer->clock_job, sizeof *s->peer->clock_job);
    s->peer->clock_job = NULL;
}

/* ---- readings ---- */

void clock_sync_send_reading(struct server *s, struct server_id to)
{
    const struct clock_reading reading = clock_read(&s->peer->clock, s->now);

    if (!cluster_exchanges_readings(s)) return;
    struct buf *body = peer_message_begin(s, to, (struct group_id){META_GROUP}, MESSAGE_CLOCK);
    if (body == NULL) return;
    buf_put_u8(body, (uint8_t)((reading.is_agreed ? BIT_AGREED : 0) |
                               (reading.is_skewed ? BIT_SKEWED : 0)));
    buf_put_u64(body, (uint64_t)reading.monotonic_ms);
    buf_put_u64(body, (uint64_t)reading.wall_ms);
    buf_put_u64(body, (uint64_t)reading.cluster_time_ms);
    peer_message_end(s, to);
}

/* Returns by how much clocks may differ. A remote clock appears to be behind by half a round
 * trip. That delay is tolerated instead of subtracted, because an estimate that is too high
 * would make keys expire early. */
static int64_t skew_tolerance_ms(const struct server *s)
{
    return (int64_t)(server_timeout_ns(s, s->config.limits.max_clock_skew_ms, 1) / NS_PER_MS);
}

static bool has_recent_reading(const struct server *s, const struct peer *p)
{
    return p != NULL && p->clock.received_at.ns != 0 &&
           s->now.ns < p->clock.received_at.ns + READING_VALID_MS * NS_PER_MS;
}

static int64_t network_delay_ms(const struct server *s, const struct peer *p)
{
    return (int64_t)(rtt_estimate_ns(&s->rtts, p->id) / 2 / NS_PER_MS);
}

static void update_cluster_time(struct server *s)
{
    struct clock_samples samples = {.n_walls = 0};
    const bool known = s->peer->clock.is_agreed;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct peer *p = peer_find(s, s->meta.servers[i]->id);
        if (!has_recent_reading(s, p)) continue;
        const int64_t delay_ms = network_delay_ms(s, p);
        if (samples.n_walls == 0 || delay_ms < samples.delay_ms) samples.delay_ms = delay_ms;
        clock_samples_add(&samples, &p->clock);
    }
    clock_update_cluster_time(&s->peer->clock, s->now, &samples, s->meta.n_servers,
                              skew_tolerance_ms(s));
    /* No cluster time was agreed when this event loop iteration began, so s->wall came
     * from the local wall clock. Replace it with the new cluster time. */
    if (!known) s->wall.ms = clock_read(&s->peer->clock, s->now).cluster_time_ms;
}

/* Updates the cluster time, unless the last update was very recent. The pause grows with the
 * cluster's size, because an update sorts the readings of all servers and is too slow to run for
 * every reading. */
static void update_time_unless_recent(struct server *s)
{
    const uint64_t n = s->meta.n_servers;

    if (n > UNTHROTTLED_SERVERS_MAX && s->now.ns < s->peer->next_clock_update_at.ns) return;
    s->peer->next_clock_update_at.ns = s->now.ns + n * UPDATE_PAUSE_US_PER_SERVER * 1000;
    update_cluster_time(s);
}

bool clock_sync_on_message(struct server *s, struct server_id from, struct bytes body)
{
    struct cursor in = cursor_of(body);
    struct clock_reading reading;
    uint8_t bits;

    if (!get_u8(&in, &bits) || bits > (BIT_AGREED | BIT_SKEWED) ||
        !get_ms(&in, &reading.monotonic_ms) || !get_ms(&in, &reading.wall_ms) ||
        !get_ms(&in, &reading.cluster_time_ms) || cursor_remaining(&in) > 0)
        return false;
    reading.is_agreed = (bits & BIT_AGREED) != 0;
    reading.is_skewed = (bits & BIT_SKEWED) != 0;
    struct peer *p = peer_find(s, from);
    if (p == NULL) return true;
    clock_update_estimate(&p->clock, s->now, &reading);
    const bool agreed = s->peer->clock.is_agreed;
    if (!agreed || clock_is_settling(&s->peer->clock, s->now))
        /* Update the cluster time from this reading now, so that requests that arrive
         * after this message use the updated time. */
        update_time_unless_recent(s);
    if (agreed && !reading.is_agreed) clock_sync_send_reading(s, from);
    return true;
}

/* ---- queries ---- */

bool clock_sync_is_waiting(struct server *s)
{
    if (!clock_is_waiting(&s->peer->clock, s->now)) return false;
    update_time_unless_recent(s);
    /* Do not wait for clock readings if the cluster's feature level (protocol version) is
     * so old that the other servers send none. */
    return clock_is_waiting(&s->peer->clock, s->now) &&
           (cluster_exchanges_readings(s) || s->meta.n_servers <= 1);
}

bool clock_sync_is_skewed(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);

    if (id.v == s->identity.server.v) return s->peer->clock.state == CLOCK_SKEWED;
    return p != NULL && p->clock.is_skewed;
}

struct clock_offsets clock_sync_measure_offsets(const struct server *s)
{
    const struct clock *c = &s->peer->clock;
    struct clock_samples samples = {.n_walls = 0};

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct peer *p = peer_find(s, s->meta.servers[i]->id);
        if (!has_recent_reading(s, p)) continue;
        const int64_t delay_ms = network_delay_ms(s, p);
        struct clock_estimate corrected = p->clock;
        corrected.wall_offset_ms[0] += delay_ms;
        corrected.wall_offset_ms[1] += delay_ms;
        clock_samples_add(&samples, &corrected);
    }
    const int64_t median_ms = clock_median_wall_offset(c, &samples);
    if (c->state == CLOCK_UNKNOWN || samples.n_walls <= s->meta.n_servers / 2)
        return (struct clock_offsets){c->wall_skew_ms, c->cluster_skew_ms};
    return (struct clock_offsets){c->wall_offset_ms - median_ms, c->offset_ms - median_ms};
}

/* ---- messages for operators ---- */

static const char *format_skew(int64_t ms, char out[SKEW_TEXT_MAX])
{
    static const struct {
        int64_t ms;
        const char *name;
    } units[] = {{3600000, "h"}, {60000, "min"}, {1000, "s"}, {1, "ms"}};
    const int64_t abs_ms = ms < 0 ? -ms : ms;
    uint32_t i = 0;

    while (i < 3 && abs_ms < 2 * units[i].ms)
        i++;
    snprintf(out, SKEW_TEXT_MAX, "%lld %s %s",
             (long long)((abs_ms + units[i].ms / 2) / units[i].ms), units[i].name,
             ms < 0 ? "behind" : "ahead of");
    return out;
}

static void log_clock_state_change(struct server *s)
{
    const struct clock *c = &s->peer->clock;
    const enum clock_state before = s->peer->logged_clock_state;
    char text[SKEW_TEXT_MAX];

    if (c->state == before) return;
    s->peer->logged_clock_state = c->state;
    switch (c->state) {
    case CLOCK_UNKNOWN: return;
    case CLOCK_GOOD:
        if (before != CLOCK_UNKNOWN)
            server_log(s, LOG_INFO,
                       "this server's clock is correct again: it matches the cluster time, "
                       "by which keys expire");
        return;
    case CLOCK_SKEWED:
        server_log(s, LOG_WARNING,
                   "this server's clock is %s the other servers' clocks: correct it (is "
                   "NTP running?). Keys still expire by the cluster time, and other "
                   "servers take over leadership where they can",
                   format_skew(c->wall_skew_ms, text));
        return;
    case CLOCK_DIVERGED:
        server_log(s, LOG_WARNING,
                   "this server's clock is %s the cluster time, by which keys expire, and the "
                   "difference is too large for the cluster time to adjust: correct the clock; "
                   "if the clock is correct, stop all servers of the cluster, then start them "
                   "again",
                   format_skew(-c->cluster_skew_ms, text));
        return;
    }
}

/* Logs a jump of the cluster time that is larger than --max-clock-skew. */
static void log_time_jump(struct server *s, int64_t by_ms)
{
    const int64_t skew_max_ms = skew_tolerance_ms(s);
    char text[SKEW_TEXT_MAX];

    if (by_ms >= -skew_max_ms && by_ms <= skew_max_ms) return;
    server_log(s, LOG_INFO,
               "cluster time corrected: it was %s the other servers' cluster time, which "
               "can happen after a pause of the whole machine",
               format_skew(-by_ms, text));
}

/* Returns how far a server's wall clock is ahead of the median, as estimated by this
 * server. */
static int64_t skew_from_median_ms(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);

    if (p == NULL) return s->peer->clock.wall_skew_ms;
    return clock_estimate_wall_offset(&p->clock) -
           (s->peer->clock.wall_offset_ms - s->peer->clock.wall_skew_ms);
}

void clock_sync_describe_problem(const struct server *s, struct server_id id,
                                 char out[CLOCK_PROBLEM_TEXT_MAX])
{
    char text[SKEW_TEXT_MAX];

    out[0] = 0;
    if (clock_sync_is_skewed(s, id))
        snprintf(out, CLOCK_PROBLEM_TEXT_MAX,
                 "its clock is %s the other servers' clocks: correct the clock",
                 format_skew(skew_from_median_ms(s, id), text));
    else if (id.v == s->identity.server.v && s->peer->clock.state == CLOCK_DIVERGED)
        snprintf(out, CLOCK_PROBLEM_TEXT_MAX,
                 "its clock is %s the cluster time, by which keys expire: see its log",
                 format_skew(-s->peer->clock.cluster_skew_ms, text));
}

const struct clock *clock_sync_local_clock(const struct server *s)
{
    return &s->peer->clock;
}

/* ---- periodic work ---- */

void clock_sync_on_iteration(struct server *s)
{
    const struct clock before = s->peer->clock;
    const struct peer *p;

    if (s->peer->clock.is_agreed && s->now.ns < s->peer->send_clock_at.ns) return;
    update_cluster_time(s);
    log_clock_state_change(s);
    if (before.is_agreed) log_time_jump(s, s->peer->clock.offset_ms - before.offset_ms);
    if (s->now.ns < s->peer->send_clock_at.ns) return;
    s->peer->send_clock_at.ns = s->now.ns + (s->peer->clock.is_agreed ? SEND_INTERVAL_MS
                                                                      : STARTUP_SEND_INTERVAL_MS) *
                                                NS_PER_MS;
    save_cluster_time(s);
    for (uint64_t at = 0; (p = hmap_next_value(&s->peer->by_id, &at)) != NULL;)
        if (p->send_conn != NULL) clock_sync_send_reading(s, p->id);
}
