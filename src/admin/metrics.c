/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the METRIC rows of stat.def, which are the metrics with labels and the
 * histograms. info.c writes the metrics that are also INFO fields.
 *
 * The text format requires the samples of one metric to be adjacent. A scrape therefore
 * first collects one struct series for each value of the label `keyspace`, in a single
 * pass over the shards. Each metric then loops over those structs. */
#include "admin/metrics.h"

#include <stdio.h>

#include "admin/admin.h"
#include "admin/availability.h"
#include "admin/info.h"
#include "admin/prometheus.h"
#include "base/counters.h"

/* The values for one keyspace label: a keyspace, "(other)", "(meta)" or "(none)". */
struct series {
    struct bytes label;
    const struct keyspace_stats *stats;
    uint64_t keys;
    /* The worst values of the keyspaces with this label. */
    int32_t failures_tolerated; /* -1 if no such keyspace tolerates failures. */
    uint64_t replica_lag_ns;
    uint32_t shards_leaderless;
    /* MODE multi: for each server, in the order of meta.servers, the age in ns of its
     * oldest write that is missing here, or -1 if the server shares no shard with this
     * server. NULL if this server has no MODE multi replica of these keyspaces. */
    int64_t *multi_lag_ns;
};

/* The labels that a metric has samples for. */
enum scope { KEYSPACES, WITH_META, WITH_NONE };

struct scrape {
    struct server *s;
    struct prometheus *p;
    /* The series of "(meta)", then of the keyspaces and "(other)", then of "(none)". */
    struct series *series;
    uint32_t n_series;
    struct keyspace_stats other;
    bool is_up[META_SERVERS_MAX + 1]; /* In the order of meta.servers, then false. */
};

/* ---- collecting ---- */

static bool is_up(const struct scrape *m, struct server_id id)
{
    return m->is_up[meta_server_place(&m->s->meta, id)];
}

/* Returns the one server that reports the keys of a shard, so that a sum over the servers
 * counts each key once. That is the leader. If the shard has no reachable leader, or its
 * mode has none, it is the first reachable replica in the cluster metadata. */
static struct server_id key_counter(const struct scrape *m,
                                    const struct meta_shard *shard,
                                    const struct shard *replica, bool has_leader)
{
    const struct server_id leader = has_leader ? shard_leader(replica)
                                               : (struct server_id){0};

    if (is_up(m, leader)) return leader;
    for (uint32_t i = 0; i < shard->n_voters; i++)
        if (is_up(m, shard->voters[i])) return shard->voters[i];
    for (uint32_t i = 0; i < shard->n_learners; i++)
        if (is_up(m, shard->learners[i])) return shard->learners[i];
    return m->s->identity.server;
}

/* Records how far a MODE multi replica lags behind each other replica. Nothing is known
 * about the writes of an unreachable server, so they may be as old as the last contact. */
static void collect_multi_lag(const struct scrape *m, struct series *series,
                              const struct shard *replica)
{
    const struct server *s = m->s;
    const size_t bytes = s->meta.n_servers * sizeof *series->multi_lag_ns;
    struct server_id from;
    uint64_t ns;

    if (series->multi_lag_ns == NULL)
        series->multi_lag_ns = memset(mem_alloc(s->mem, bytes), 0xff, bytes);
    for (uint32_t i = 0; shard_missing_writes(replica, i, s->now, &from, &ns); i++) {
        const uint32_t at = meta_server_place(&s->meta, from);
        if (at == s->meta.n_servers) continue;
        if (!m->is_up[at]) {
            const uint64_t heard_ns = peer_heard(s, from).ns;
            const uint64_t away_ns = s->now.ns -
                                     (heard_ns != 0 ? heard_ns : s->started.ns);
            if (away_ns > ns) ns = away_ns;
        }
        if ((int64_t)ns > series->multi_lag_ns[at])
            series->multi_lag_ns[at] = (int64_t)ns;
    }
}

static void collect_shards(const struct scrape *m, struct series *series,
                           const struct meta_keyspace *k)
{
    const struct server *s = m->s;
    const bool has_leader = k->policy.mode != MODE_MULTI && k->policy.mode != MODE_PAXOS;
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_shard_of(&s->meta, k->id, i)) != NULL; i++) {
        struct shard *replica = group_state_replica(
            server_group_state_find(s, shard->group));
        if (replica == NULL) continue;
        if (key_counter(m, shard, replica, has_leader).v == s->identity.server.v)
            series->keys += store_count(shard_store(replica));
        if (k->policy.mode == MODE_MULTI) collect_multi_lag(m, series, replica);
    }
}

/* Adds the health of keyspace `k`, or of the meta shard if `k` is NULL, to a series. */
static void collect_health(struct server *s, struct series *series,
                           const struct meta_keyspace *k)
{
    const struct availability a = availability_of(s, k);

    if (a.failures_tolerated >= 0 && (series->failures_tolerated < 0 ||
                                      a.failures_tolerated < series->failures_tolerated))
        series->failures_tolerated = a.failures_tolerated;
    series->shards_leaderless += a.shards_leaderless;
    if (a.replica_lag_ms * MS_NS > series->replica_lag_ns)
        series->replica_lag_ns = a.replica_lag_ms * MS_NS;
}

static struct series *series_add(struct scrape *m, struct bytes label,
                                 const struct keyspace_stats *stats)
{
    struct series *series = &m->series[m->n_series++];

    *series = (struct series){.label = label, .stats = stats, .failures_tolerated = -1};
    return series;
}

static struct bytes name_of(const struct meta_text *name)
{
    return (struct bytes){(const uint8_t *)name->at, name->len};
}

static void collect(struct scrape *m)
{
    struct server *s = m->s;
    const struct keyspace_stats_table *table = &s->keyspace_stats;

    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        m->is_up[i] = admin_is_up(s, s->meta.servers[i]->id);
    struct series *series = series_add(m, BYTES_OF("(meta)"), &table->meta);
    collect_health(s, series, NULL);
    m->other = table->left_other;
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        const struct keyspace_stats *stats = keyspace_stats_of(s, k->id);
        if (!keyspace_is_other(table, k->id)) {
            series = series_add(m, name_of(&k->name), stats);
        } else {
            if (series->stats != &m->other)
                series = series_add(m, BYTES_OF("(other)"), &m->other);
            counters_add(&m->other, stats, sizeof *stats, 1);
        }
        collect_health(s, series, k);
        collect_shards(m, series, k);
    }
    series_add(m, BYTES_OF("(none)"), &table->none);
}

/* ---- samples ---- */

static void labelled_integer(struct prometheus *p, const char *label, const char *text,
                             uint64_t value)
{
    const size_t mark = prometheus_label(p, label, bytes_of_str(text));

    prometheus_integer(p, value);
    prometheus_labels_cut(p, mark);
}

static void put_durations(struct prometheus *p, const struct keyspace_stats *stats)
{
    const size_t mark = prometheus_label(p, "kind", BYTES_OF("read"));

    prometheus_histogram(p, &stats->reads);
    prometheus_labels_cut(p, mark);
    prometheus_label(p, "kind", BYTES_OF("write"));
    prometheus_histogram(p, &stats->writes);
}

static void put_errors(struct prometheus *p, const struct keyspace_stats *stats)
{
    for (uint32_t i = 0; i < ERROR_LABELS; i++)
        labelled_integer(p, "code", error_labels[i], stats->errors[i]);
}

static void put_multi_lag(const struct scrape *m, const struct series *k)
{
    const struct meta *meta = &m->s->meta;

    for (uint32_t i = 0; k->multi_lag_ns != NULL && i < meta->n_servers; i++) {
        if (k->multi_lag_ns[i] < 0) continue;
        const size_t mark = prometheus_label(m->p, "from",
                                             name_of(&meta->servers[i]->name));
        prometheus_seconds(m->p, (uint64_t)k->multi_lag_ns[i]);
        prometheus_labels_cut(m->p, mark);
    }
}

static void put_commands(const struct scrape *m)
{
    for (uint32_t id = 1; id < COMMAND_END; id++) {
        const uint64_t n = calls_since_start(m->s, (enum command_id)id);
        if (n > 0)
            labelled_integer(m->p, "command", command_row((enum command_id)id)->name, n);
    }
}

static void put_build(const struct scrape *m)
{
    char level[16];

    snprintf(level, sizeof level, "%u", m->s->config.feature);
    prometheus_label(m->p, "version", bytes_of_str(m->s->config.version));
    labelled_integer(m->p, "level", level, 1);
}

/* Writes, for each other server, whether it is reachable or its round-trip time. */
static void put_peers(const struct scrape *m, bool round_trips)
{
    const struct server *s = m->s;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct meta_server *server = s->meta.servers[i];
        const struct peer *peer = peer_find(s, server->id);
        if (server->id.v == s->identity.server.v) continue;
        prometheus_label(m->p, "peer", name_of(&server->name));
        if (!round_trips)
            prometheus_integer(m->p, m->is_up[i]);
        else if (m->is_up[i] && peer != NULL && peer->round_trip_ns > 0)
            prometheus_seconds(m->p, peer->round_trip_ns);
        prometheus_labels_cut(m->p, 0);
    }
}

static void put_host_value(const struct scrape *m, const char *name)
{
    struct buf value = buf_new(m->s->mem);

    if (info_host_value(m->s, &value, name)) prometheus_sample(m->p, buf_bytes(&value));
    buf_free(&value);
}

/* ---- the rows of stat.def ---- */

#define METRIC(name_, type_, labels_, help_, samples_)                                   \
    static void put_##name_(const struct scrape *m, const struct series *k)              \
    {                                                                                    \
        const struct server *s = m->s;                                                   \
        struct prometheus *p = m->p;                                                     \
        (void)s, (void)p, (void)k;                                                       \
        samples_;                                                                        \
    }
#define KEYSPACE_METRIC(name_, type_, scope_, ...) METRIC(name_, type_, __VA_ARGS__)
#include "admin/stat.def"

static const struct metric {
    const char *name, *type, *help;
    bool by_keyspace;
    enum scope scope;
    void (*put)(const struct scrape *m, const struct series *k);
} metrics[] = {
#define METRIC(name_, type_, labels_, help_, ...)                                        \
    {#name_, #type_, help_, false, KEYSPACES, put_##name_},
#define KEYSPACE_METRIC(name_, type_, scope_, labels_, help_, ...)                       \
    {#name_, #type_, help_, true, scope_, put_##name_},
#include "admin/stat.def"
};

static void put_metric(const struct scrape *m, const struct metric *metric)
{
    const uint32_t end = m->n_series - (metric->scope != WITH_NONE);

    prometheus_family(m->p, metric->name, metric->type, metric->help);
    if (!metric->by_keyspace) {
        metric->put(m, NULL);
        return;
    }
    for (uint32_t i = metric->scope != WITH_META; i < end; i++) {
        prometheus_label(m->p, "keyspace", m->series[i].label);
        metric->put(m, &m->series[i]);
        prometheus_labels_cut(m->p, 0);
    }
}

void metrics_write(struct server *s, struct buf *out)
{
    enum { SPECIAL_LABELS = 3 };
    const size_t bytes = (s->meta.n_keyspaces + SPECIAL_LABELS) * sizeof(struct series);
    struct prometheus p = prometheus_new(out);

    /* Write the INFO fields first, so that the reported memory use excludes the output. */
    info_export(s, &p);
    struct scrape m = {.s = s, .p = &p, .series = mem_alloc(s->mem, bytes)};
    collect(&m);
    for (size_t i = 0; i < sizeof metrics / sizeof *metrics; i++)
        put_metric(&m, &metrics[i]);
    for (uint32_t i = 0; i < m.n_series; i++)
        if (m.series[i].multi_lag_ns != NULL)
            mem_free(s->mem, m.series[i].multi_lag_ns,
                     s->meta.n_servers * sizeof(int64_t));
    mem_free(s->mem, m.series, bytes);
    prometheus_free(&p);
}
