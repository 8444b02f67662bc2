/* SPDX-License-Identifier: Apache-2.0 */
/* Subtracts the counters of two collections of status reports. See traffic_sample.h. */
#include "admin/status/traffic_sample.h"

#include "base/json.h"
#include "base/stats/counters.h"
#include "base/stats/histogram.h"
#include "wire/status_record.h"

struct traffic {
    uint64_t reads[STATUS_BUCKETS], writes[STATUS_BUCKETS], errors;
};

/* ---- histograms ---- */

static uint64_t count_events(const uint64_t buckets[STATUS_BUCKETS])
{
    uint64_t n = 0;

    for (uint32_t i = 0; i < STATUS_BUCKETS; i++)
        n += buckets[i];
    return n;
}

/* Returns whether a counter has fallen, which means that the server has restarted. */
static bool was_reset(const uint64_t before[STATUS_BUCKETS], const uint64_t after[STATUS_BUCKETS])
{
    for (uint32_t i = 0; i < STATUS_BUCKETS; i++)
        if (after[i] < before[i]) return true;
    return false;
}

static void add_growth(uint64_t sum[STATUS_BUCKETS], const uint64_t before[STATUS_BUCKETS],
                       const uint64_t after[STATUS_BUCKETS])
{
    for (uint32_t i = 0; i < STATUS_BUCKETS; i++)
        sum[i] += after[i] - before[i];
}

/* Appends the 99th percentile in microseconds, or null for an empty histogram. The value is
 * interpolated within its bucket, as in Prometheus and in the dashboard's history.js. */
static void put_p99(struct buf *out, const char *name, const uint64_t buckets[STATUS_BUCKETS])
{
    double rank = 0.99 * (double)count_events(buckets), low_ns = 0;

    for (uint32_t i = 0; i < STATUS_BUCKETS; i++) {
        const double n = (double)buckets[i];
        const double high_ns = i + 1 < STATUS_BUCKETS ? (double)histogram_limit_ns(i) : low_ns;
        if (n > 0 && rank <= n) {
            json_add_uint(out, name, (uint64_t)(low_ns + (high_ns - low_ns) * rank / n) / 1000);
            return;
        }
        rank -= n;
        low_ns = high_ns;
    }
    json_add_null(out, name);
}

/* ---- one server's reports ---- */

/* Reads the keyspace records of one report in the order of their ids. */
struct report_reader {
    struct cursor in;
    struct status_server server;
    struct status_record keyspace; /* The current record. Its id is UINT64_MAX at the end. */
};

/* Returns false if `part` is NULL or has no statistics. */
static bool open_report(const struct gather_part *part, struct report_reader *r)
{
    struct status_record record;

    if (part == NULL) return false;
    *r = (struct report_reader){.in = cursor_of(buf_bytes(&part->records))};
    if (!status_record_find(&r->in, STATUS_RECORD_SERVER, &record)) return false;
    r->server = record.as.server;
    return true;
}

/* Returns the counters of keyspace `id`. The ids of consecutive calls must increase. */
static struct status_keyspace read_keyspace(struct report_reader *r, uint32_t id)
{
    struct status_keyspace *current = &r->keyspace.as.keyspace;

    while (current->id < id)
        if (!status_record_find(&r->in, STATUS_RECORD_KEYSPACE, &r->keyspace))
            current->id = UINT64_MAX;
    return current->id == id ? *current : (struct status_keyspace){0};
}

/* Adds the traffic between one server's two reports to the sums of the first `n` keyspaces. */
static void add_server_traffic(const struct meta *m, struct report_reader *before,
                               struct report_reader *after, struct traffic *sums, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        const uint32_t id = m->keyspaces[i]->id;
        if (id >= before->server.keyspaces_end || id >= after->server.keyspaces_end) return;
        const struct status_keyspace a = read_keyspace(before, id), b = read_keyspace(after, id);
        if (was_reset(a.reads, b.reads) || was_reset(a.writes, b.writes) || b.errors < a.errors)
            continue;
        add_growth(sums[i].reads, a.reads, b.reads);
        add_growth(sums[i].writes, a.writes, b.writes);
        sums[i].errors += b.errors - a.errors;
    }
}

/* ---- the sample ---- */

static void put_server(const char *name, const struct status_server *before,
                       const struct status_server *after, struct buf *out)
{
    uint64_t syncs[STATUS_BUCKETS] = {0};

    if (!was_reset(before->wal_sync, after->wal_sync))
        add_growth(syncs, before->wal_sync, after->wal_sync);
    if (count_events(syncs) == 0) return;
    json_open(out, NULL, '{');
    json_add_str(out, "name", name);
    put_p99(out, "sync_p99_us", syncs);
    json_close(out, '}');
}

/* Appends one keyspace, and adds its traffic to `total`. */
static void put_keyspace(const char *name, const struct traffic *t, struct traffic *total,
                         struct buf *out)
{
    uint64_t requests[STATUS_BUCKETS];

    for (uint32_t i = 0; i < STATUS_BUCKETS; i++)
        requests[i] = t->reads[i] + t->writes[i];
    counters_add(total, t, sizeof *t, 1);
    if (count_events(requests) == 0) return;
    json_open(out, NULL, '{');
    json_add_str(out, "name", name);
    json_add_uint(out, "requests", count_events(requests));
    put_p99(out, "p99_us", requests);
    json_close(out, '}');
}

void traffic_sample_write_json(const struct meta *m, const struct gather *before,
                               const struct gather *after, struct buf *out)
{
    const uint32_t n = m->n_keyspaces < TRAFFIC_KEYSPACES_MAX ? m->n_keyspaces
                                                              : TRAFFIC_KEYSPACES_MAX;
    struct traffic sums[TRAFFIC_KEYSPACES_MAX] = {0}, total = {0};

    json_open(out, "servers", '[');
    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct meta_server *server = m->servers[i];
        struct report_reader a, b;
        if (!open_report(gather_find_part(before, server->id), &a) ||
            !open_report(gather_find_part(after, server->id), &b))
            continue;
        put_server(server->name.at, &a.server, &b.server, out);
        add_server_traffic(m, &a, &b, sums, n);
    }
    json_close(out, ']');
    json_open(out, "keyspaces", '[');
    for (uint32_t i = 0; i < n; i++)
        put_keyspace(m->keyspaces[i]->name.at, &sums[i], &total, out);
    json_close(out, ']');
    json_open(out, "cluster", '{');
    json_add_uint(out, "requests", count_events(total.reads) + count_events(total.writes));
    json_add_uint(out, "errors", total.errors);
    put_p99(out, "read_p99_us", total.reads);
    put_p99(out, "write_p99_us", total.writes);
    json_close(out, '}');
}
