/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for point-in-time restore. Each write sets a marker key and
 * increments a counter, under one or more hash tags. An archiver (archiver.h) follows the
 * keyspace. In the end, the real rule of data/archive/cut.h chooses the entries for many
 * times T.
 *
 *  PT1  A write that was acknowledged before T is included, unless a failover has lost it.
 *  PT2  A write that started at T or later is not included.
 *  PT3  A write's markers are included all or none.
 *  PT4  No counter skips a value, so no included write depends on an excluded one.
 *
 * Times are by the servers' clocks: a write starts at the earliest time that any server has
 * meanwhile, and is acknowledged at the latest. PT3 and PT4 do not depend on clocks. */
#include <inttypes.h>
#include <stdio.h>

#include "base/mutation.h"
#include "base/text.h"
#include "context/context.h"
#include "shard/shard.h"
#include "sim/exemption.h"
#include "sim/workloads/feed/archiver.h"
#include "sim/workloads/workload.h"

enum {
    TAGS = 6,
    COUNTERS = 2 * TAGS,
    WRITES_MAX = 20000,
    WRITES_BEFORE_BACKUP = 40,
    N_RESTORE_TIMES = 300,
    TEXT_MAX = 1024,
};

struct marked_write {
    uint8_t tags; /* A bit for each hash tag that the write uses. */
    uint8_t lost; /* A bit for each tag whose marker key neither the archiver nor a leader has. */
    uint8_t restored; /* A bit for each tag whose marker key is in the restored state. */
    /* `acknowledged_ms` is 0 if there was no acknowledgement. */
    int64_t started_ms, acknowledged_ms;
};

struct point_in_time_state {
    struct archiver archiver;
    struct marked_write writes[WRITES_MAX];
    uint32_t n_writes;
    struct marked_write *pending[WORKLOAD_CLIENTS];
    uint32_t replies_left[WORKLOAD_CLIENTS];
    int64_t clocks_ms[PLAN_MACHINES_MAX], latest_ms, ended_ms;
    int64_t counters[COUNTERS]; /* The counters' values in the restored state. */
};

/* ---- checking ---- */

static const struct archiver_record *record_at(const struct archiver *a, size_t i)
{
    return (const struct archiver_record *)(const void *)a->records.at + i;
}

static size_t count_records(const struct archiver *a)
{
    return a->records.len / sizeof(struct archiver_record);
}

/* Applies a record's effects on the keys own:{TAG}wNUMBER and own:{TAG}cNUMBER. A snapshot
 * that starts again only repeats keys, because no key is ever deleted. */
static void apply_archived_record(struct point_in_time_state *p, const struct archiver_record *r,
                                  bool is_checked)
{
    const size_t tag_at = strlen("own:{"), kind_at = tag_at + 2;
    struct cursor in = cursor_of(
        (struct bytes){p->archiver.effects.at + r->effects_offset, r->effects_len});
    struct effect e;
    int64_t n, value;

    while (effect_decode(&in, &e) == EFFECT_OK) {
        if (e.key.len <= kind_at || e.key.at[tag_at - 1] != '{') continue;
        if (e.key.at[kind_at] != 'w' && e.key.at[kind_at] != 'c') continue;
        const uint32_t tag = (uint32_t)(e.key.at[tag_at] - 'a');
        check(parse_i64((struct bytes){e.key.at + kind_at + 1, e.key.len - kind_at - 1}, &n));
        if (e.key.at[kind_at] == 'w') {
            p->writes[n].restored |= (uint8_t)(1u << tag);
            continue;
        }
        int64_t *counter = &p->counters[tag + TAGS * n];
        check(parse_i64(e.value, &value));
        if (is_checked && r->kind == ARCHIVED_ENTRY && value != *counter + 1)
            world_fail(p->archiver.world,
                       "the restored %.*s goes from %" PRId64 " to %" PRId64 " (PT4)",
                       (int)e.key.len, (const char *)e.key.at, *counter, value);
        *counter = value;
    }
}

/* Passes the archived records to `cut`, which chooses the entries to restore. Stops at the first
 * horizon record that covers the restore time, and returns the number of records up to there. */
static size_t feed_records_to_cut(const struct archiver *a, struct restore_cut *cut)
{
    for (size_t i = 0;; i++) {
        const struct archiver_record *r = record_at(a, i);
        if (r->kind == ARCHIVED_ENTRY) restore_cut_add_entry(cut, &r->entry);
        if (r->kind == ARCHIVED_SUCCESSOR)
            restore_cut_add_successor(cut, r->entry.shard, (uint32_t)r->number);
        if (r->kind == ARCHIVED_LIMIT) restore_cut_set_shard_limit(cut, r->entry.shard, r->number);
        if (r->kind != ARCHIVED_HORIZON) continue;
        if (r->entry.time_ms >= cut->time_ms) return i;
        restore_cut_pass_horizon(cut);
    }
}

static void check_restored_write(struct world *w, const struct marked_write *x, uint32_t n,
                                 int64_t time_ms)
{
    const uint8_t all = x->tags & (uint8_t)~x->lost;
    const bool is_done = x->acknowledged_ms != 0;
    const char *error = NULL;

    if (is_done && x->acknowledged_ms < time_ms && x->restored != all) error = "is missing (PT1)";
    if (is_done && x->started_ms >= time_ms && x->restored != 0)
        error = "is included, but started later (PT2)";
    if (x->restored != 0 && x->restored != all) error = "is partly included (PT3)";
    if (error != NULL)
        world_fail(w, "in the state for time %" PRId64 ", write %u %s", time_ms, n, error);
}

static void check_restore_to_time(struct point_in_time_state *p, int64_t time_ms)
{
    struct world *w = p->archiver.world;
    struct restore_cut cut = restore_cut_new(&w->mem, time_ms);

    cut.mutants = (struct cut_mutants){IS_MUTANT(w->mutant, restore_by_resolve_time),
                                       IS_MUTANT(w->mutant, restore_keeps_dependents)};
    const size_t n = feed_records_to_cut(&p->archiver, &cut);
    restore_cut_finish(&cut);
    memset(p->counters, 0, sizeof p->counters);
    for (uint32_t i = 0; i < p->n_writes; i++)
        p->writes[i].restored = 0;
    for (size_t i = 0; i < n; i++) {
        const struct archiver_record *r = record_at(&p->archiver, i);
        if (r->kind == ARCHIVED_SNAPSHOT ||
            (r->kind == ARCHIVED_ENTRY && restore_cut_includes(&cut, &r->entry)))
            apply_archived_record(p, r, true);
    }
    restore_cut_free(&cut);
    for (uint32_t i = 0; i < p->n_writes; i++)
        check_restored_write(w, &p->writes[i], i, time_ms);
    w->report.marks[MARK_restores]++;
}

/* Returns whether a leader has the marker key of write `n`. A corrupt store must not be read. */
static bool does_marker_exist(struct world *w, uint32_t n, uint32_t tag)
{
    char key[32];
    struct item item;
    struct shard *s;

    snprintf(key, sizeof key, "own:{%c}w%u", 'a' + (int)tag, n);
    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++) {
        if (m->process == NULL || m->has_flipped_byte) continue;
        for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;)
            if (shard_is_ready_leader(s) && store_find(shard_store(s), bytes_of_str(key), &item))
                return true;
    }
    return false;
}

/* Finds the parts of write `n` that a failover has discarded. Call this after all archived records
 * have been applied. */
static void find_lost_parts(struct world *w, struct marked_write *x, uint32_t n)
{
    for (uint32_t tag = 0; tag < TAGS; tag++)
        if ((x->tags & ~x->restored & 1u << tag) != 0 &&
            EXEMPT(restore_without_lost_parts,
                   (w->plan->traits & PLAN_LOSSY) != 0 && !does_marker_exist(w, n, tag)))
            x->lost |= (uint8_t)(1u << tag);
}

/* Checks restores to the earliest and latest restorable times, and to the times of random
 * records. */
static void check_all_restores(struct point_in_time_state *p)
{
    struct archiver *a = &p->archiver;
    const int64_t from_ms = a->horizon.from_ms, to_ms = a->horizon.to_ms;

    if (to_ms == 0) return;
    for (size_t i = 0; i < count_records(a); i++)
        apply_archived_record(p, record_at(a, i), false);
    for (uint32_t i = 0; i < p->n_writes; i++)
        find_lost_parts(a->world, &p->writes[i], i);
    check_restore_to_time(p, from_ms);
    check_restore_to_time(p, to_ms);
    for (uint32_t i = 0; i < N_RESTORE_TIMES; i++) {
        const struct cut_entry *e = &record_at(a, prng_below(&a->prng, count_records(a)))->entry;
        const bool is_prepare = e->prepared_ms != 0 && prng_chance(&a->prng, 500);
        const int64_t time_ms = (is_prepare ? e->prepared_ms : e->time_ms) +
                                (int64_t)prng_below(&a->prng, 2);
        if (time_ms >= from_ms && time_ms <= to_ms) check_restore_to_time(p, time_ms);
    }
}

/* ---- the clients ---- */

static void track_server_clock(struct workload_run *run, const struct machine *m)
{
    struct point_in_time_state *p = run->state;
    const int64_t now_ms = m->process->server->wall.ms;

    p->clocks_ms[m - run->world->machines] = now_ms;
    if (now_ms > p->latest_ms) p->latest_ms = now_ms;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        if (p->pending[i] != NULL && now_ms < p->pending[i]->started_ms)
            p->pending[i]->started_ms = now_ms;
}

/* Returns the latest time that a running server has now. A wrong clock may have had a later one. */
static int64_t latest_current_time_ms(const struct point_in_time_state *p)
{
    const struct world *w = p->archiver.world;
    int64_t ms = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process != NULL && p->clocks_ms[i] > ms) ms = p->clocks_ms[i];
    return ms;
}

static void send_marked_write(struct workload_client *client, struct point_in_time_state *p)
{
    const struct world *w = client->run->world;
    const uint32_t n = p->n_writes++;
    struct marked_write *x = p->pending[client->index] = &p->writes[n];
    char text[TEXT_MAX];
    int len = 0;

    x->started_ms = p->latest_ms;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process != NULL && p->clocks_ms[i] < x->started_ms)
            x->started_ms = p->clocks_ms[i];
    p->replies_left[client->index] = 2;
    for (uint64_t i = prng_chance(&client->prng, 500) ? 1 : prng_range(&client->prng, 2, 4); i > 0;
         i--) {
        const int tag = (int)prng_below(&client->prng, TAGS);
        if (x->tags & 1u << tag) continue;
        x->tags |= (uint8_t)(1u << tag);
        len += snprintf(text + len, sizeof text - (size_t)len,
                        "SET own:{%c}w%u 1\r\nINCR own:{%c}c%d\r\n", 'a' + tag, n, 'a' + tag,
                        (int)prng_below(&client->prng, 2));
        p->replies_left[client->index] += 2;
    }
    workload_send(client, "MULTI\r\n%sEXEC", text);
}

static void send_next_request(struct workload_client *client)
{
    struct point_in_time_state *p = client->run->state;
    struct archiver *a = &p->archiver;

    if (client->index == 0 && a->world == NULL && p->n_writes >= WRITES_BEFORE_BACKUP) {
        workload_send(client, "KEYSPACE FEED own");
    } else if (!client->run->is_finishing || a->world == NULL) {
        if (client->run->world->faults_began_ns != 0 && p->n_writes < WRITES_MAX)
            send_marked_write(client, p);
    } else if (!workload_has_pending_requests(client->run)) {
        if (p->ended_ms == 0) p->ended_ms = latest_current_time_ms(p);
        if (!EXEMPT(archiver_stopped, a->has_stopped) && a->horizon.to_ms <= p->ended_ms) return;
        a->has_stopped = client->run->is_done = true;
        check_all_restores(p);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct point_in_time_state *p = client->run->state;
    struct marked_write *x = p->pending[client->index];

    if (x == NULL) {
        if (outcome == OUTCOME_OK) archiver_begin(&p->archiver, client->run->world, reply);
        return;
    }
    client->is_waiting = reply.len > 0 && --p->replies_left[client->index] > 0;
    if (client->is_waiting) return;
    if (outcome == OUTCOME_OK) x->acknowledged_ms = p->latest_ms;
    p->pending[client->index] = NULL;
}

const struct workload workload_point_in_time = {
    .state_bytes = sizeof(struct point_in_time_state),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = track_server_clock,
    .pause_ms_max = 40,
    .owns_keyspace = true,
    .timeout_message = "the continuous backup does not reach the last write",
};
