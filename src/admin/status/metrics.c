/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the rows of metric.def, which are the metrics with labels and the
 * histograms. info.c writes the metrics that are also INFO fields.
 *
 * The text format requires the samples of one metric to be adjacent, so a scrape has three
 * phases: it sums the local replicas, collects one struct keyspace_series for each value of the
 * label `keyspace`, and writes the metrics. Keyspaces and servers may come and go between
 * two steps, so a scrape holds copies and ids, and no pointers into the cluster metadata. */
#include "admin/status/metrics.h"

#include <stdio.h>

#include "acl/user.h"
#include "admin/admin.h"
#include "admin/health/availability.h"
#include "admin/health/facts.h"
#include "admin/health/regions.h"
#include "admin/info.h"
#include "admin/mirror_status.h"
#include "admin/prometheus.h"
#include "admin/status/registration_status.h"
#include "admin/status/status.h"
#include "base/minmax.h"
#include "base/stats/counters.h"
#include "base/text.h"
#include "context/users.h"
#include "controller/reshard/report.h"
#include "controller/retention/registrations.h"
#include "meta/record.h"
#include "shard/evict/limit.h"
#include "shard/mirror/mirror_apply.h"

/* One step ends when it has visited this many shards or written this many bytes. A step
 * does not divide a keyspace, which has at most POLICY_SHARDS_MAX shards. */
enum { STEP_SHARDS = 500, STEP_BYTES = 128 << 10 };

/* MODE multi replication lag: how long this server has been missing a write that server `from`
 * has. */
struct multi_lag {
    struct server_id from;
    uint64_t ns;
};

/* The metrics of one region. Each is the worst value among the keyspaces that share a keyspace
 * label. */
struct region_sample {
    char name[META_ADDRESS_MAX + 1];
    uint32_t missing;
    bool survives_loss;
};

/* The values for one keyspace label: a keyspace, "(other)", "(meta)" or "(none)". */
struct keyspace_series {
    char label[META_NAME_MAX + 1];
    struct keyspace_stats stats;
    uint64_t keys, data_bytes, data_limit_bytes;
    bool limits_data; /* A keyspace with this label has MAXMEMORY or EVICT. */
    /* The worst values of the keyspaces with this label. */
    int32_t failures_tolerated; /* -1 if no such keyspace tolerates failures. */
    uint64_t replica_lag_ns;
    uint32_t shards_leaderless;
    struct mirror_summary mirror;
    struct buf multi_lags; /* One struct multi_lag for each server that shares a shard. */
    struct buf regions;    /* One struct region_sample for each region. */
};

/* A keyspace whose shards must be visited, and the index of its series. */
struct keyspace_visit {
    uint32_t keyspace, series;
};

/* The values of the label `keyspace` for which a metric has samples. */
enum metric_scope { KEYSPACES, WITH_META, WITH_NONE };

struct scrape {
    struct server *s;
    struct prometheus *p, writer; /* `p` points to `writer`. */
    /* The series of "(meta)", then of the keyspaces and "(other)", then of "(none)". */
    struct keyspace_series *series;
    uint32_t n_series, series_cap;
    struct keyspace_visit *visits;
    uint32_t n_visits;
    struct shard_totals totals;
    /* The progress: the next index in server.all_groups, `visits`, `metrics` and `series`. */
    uint32_t next_group, next_visit, next_metric, next_series;
    /* Whether each server is reachable in this step: in the order of meta.servers, then
     * false for an unknown server. */
    bool is_up[META_SERVERS_MAX + 1];
};

/* ---- collecting ---- */

static bool is_up(const struct scrape *m, struct server_id id)
{
    return m->is_up[meta_server_index(&m->s->meta, id)];
}

/* Returns the one server that reports the keys of a shard, so that a sum over the servers
 * counts each key once. That is the leader. If the shard has no reachable leader, or its
 * mode has none, it is the first reachable replica in the cluster metadata. */
static struct server_id key_reporting_server(const struct scrape *m, const struct meta_shard *shard,
                                             const struct shard *replica, bool has_leader)
{
    const struct server_id leader = has_leader ? shard_leader(replica) : (struct server_id){0};

    if (is_up(m, leader)) return leader;
    for (uint32_t i = 0; i < shard->n_voters; i++)
        if (is_up(m, shard->voters[i])) return shard->voters[i];
    for (uint32_t i = 0; i < shard->n_learners; i++)
        if (is_up(m, shard->learners[i])) return shard->learners[i];
    return m->s->identity.server;
}

static void record_max_lag(struct buf *lags, struct multi_lag lag)
{
    struct multi_lag *all = (struct multi_lag *)(void *)lags->at;

    for (size_t i = 0; i < lags->len / sizeof lag; i++) {
        if (all[i].from.v != lag.from.v) continue;
        if (lag.ns > all[i].ns) all[i].ns = lag.ns;
        return;
    }
    buf_put(lags, &lag, sizeof lag);
}

/* Records how far a MODE multi replica lags behind each other replica. Nothing is known
 * about the writes of an unreachable server, so they may be as old as the last contact. */
static void collect_multi_lag(const struct scrape *m, struct keyspace_series *series,
                              const struct shard *replica)
{
    const struct server *s = m->s;
    struct multi_lag lag;

    for (uint32_t i = 0; shard_missing_writes(replica, i, s->now, &lag.from, &lag.ns); i++) {
        const uint64_t contact_ns = peer_last_contact(s, lag.from).ns;
        if (!is_up(m, lag.from))
            lag.ns = max_u64(lag.ns, s->now.ns - (contact_ns != 0 ? contact_ns : s->started.ns));
        record_max_lag(&series->multi_lags, lag);
    }
}

static void collect_data_size(struct keyspace_series *series, const struct meta_keyspace *k,
                              struct shard *replica)
{
    series->keys += store_key_count(shard_store(replica));
    if (!policy_has_memory_options(&k->policy)) return;
    series->data_bytes += shard_data_size(replica).bytes;
    series->data_limit_bytes += shard_reported_limit(replica);
}

static void collect_shards(const struct scrape *m, struct keyspace_series *series,
                           const struct meta_keyspace *k)
{
    const struct server *s = m->s;
    const bool has_leader = policy_has_capability(&k->policy, CAPABILITY_LEADER);
    const struct meta_shard *shard;

    series->limits_data |= policy_has_memory_options(&k->policy);
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, k->id, i)) != NULL; i++) {
        struct shard *replica = server_find_replica(s, shard->group);
        if (replica == NULL) continue;
        const bool reports = key_reporting_server(m, shard, replica, has_leader).v ==
                             s->identity.server.v;
        if (reports) collect_data_size(series, k, replica);
        if (reports && k->policy.mirror)
            mirror_summary_add(&series->mirror, shard->group,
                               shard_mirror_progress(replica, s->wall));
        if (policy_has_capability(&k->policy, CAPABILITY_MERGES_WRITES))
            collect_multi_lag(m, series, replica);
    }
}

static struct region_sample *get_region_sample(struct buf *samples, struct bytes name)
{
    struct region_sample *all = (struct region_sample *)(void *)samples->at;

    for (size_t i = 0; i < samples->len / sizeof *all; i++)
        if (bytes_equal(bytes_of_str(all[i].name), name)) return &all[i];
    struct region_sample *added = (void *)buf_extend(samples, sizeof *added);
    *added = (struct region_sample){.survives_loss = true};
    copy_to_str(added->name, sizeof added->name, name);
    return added;
}

static void collect_regions(const struct server *s, struct keyspace_series *series,
                            const struct meta_keyspace *k)
{
    struct region_row rows[REGION_ROWS_MAX];
    const uint32_t n = regions_build_rows(s, NULL, k, rows);

    for (uint32_t i = 0; i < n; i++) {
        struct region_sample *sample = get_region_sample(&series->regions, rows[i].name);
        if (rows[i].missing > sample->missing) sample->missing = rows[i].missing;
        /* The worse outcomes stop the writes until an operator acts. */
        if (rows[i].loss > REGION_LOSS_RECENT_WRITES) sample->survives_loss = false;
    }
}

/* Adds the health of keyspace `k`, or of the meta shard if `k` is NULL, to a series. */
static void collect_health(struct server *s, struct keyspace_series *series,
                           const struct meta_keyspace *k)
{
    const struct availability a = availability_assess_keyspace(s, k);

    if (a.failures_tolerated >= 0 &&
        (series->failures_tolerated < 0 || a.failures_tolerated < series->failures_tolerated))
        series->failures_tolerated = a.failures_tolerated;
    series->shards_leaderless += a.shards_leaderless;
    series->replica_lag_ns = max_u64(series->replica_lag_ns, a.replica_lag_ms * NS_PER_MS);
    collect_regions(s, series, k);
}

static void add_series(struct scrape *m, const char *label, const struct keyspace_stats *stats)
{
    check(m->n_series < m->series_cap);
    struct keyspace_series *series = &m->series[m->n_series++];

    *series = (struct keyspace_series){.stats = *stats,
                                       .failures_tolerated = -1,
                                       .multi_lags = buf_new(m->s->mem),
                                       .regions = buf_new(m->s->mem)};
    snprintf(series->label, sizeof series->label, "%.*s", META_NAME_MAX, label);
}

/* Creates the series with their counters, and lists the keyspaces to visit. */
static void create_series(struct scrape *m)
{
    const struct server *s = m->s;
    const struct keyspace_stats_table *table = &s->keyspace_stats;
    bool has_other = false;

    add_series(m, "(meta)", &table->meta);
    for (uint32_t i = 0; i < m->n_visits; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        const struct keyspace_stats *stats = keyspace_stats_of(s, k->id);
        if (!keyspace_has_other_label(table, k->id)) {
            add_series(m, k->name.at, stats);
        } else {
            if (!has_other) add_series(m, "(other)", &table->former_other);
            has_other = true;
            counters_add(&m->series[m->n_series - 1].stats, stats, sizeof *stats, 1);
        }
        m->visits[i] = (struct keyspace_visit){k->id, m->n_series - 1};
    }
    add_series(m, "(none)", &table->unattributed);
}

/* Visits some more shards. Returns true when all have been visited. */
static bool collect_next_shards(struct scrape *m)
{
    struct server *s = m->s;
    uint32_t shards = 0;

    for (; m->next_group < s->n_groups; m->next_group++, shards++) {
        if (shards >= STEP_SHARDS) return false;
        info_add_shard(s, s->all_groups[m->next_group], &m->totals);
    }
    for (; m->next_visit < m->n_visits; m->next_visit++) {
        const struct keyspace_visit *visit = &m->visits[m->next_visit];
        const struct meta_keyspace *k = meta_keyspace(&s->meta, visit->keyspace);
        if (k == NULL) continue;
        if (shards > 0 && shards + k->policy.shards > STEP_SHARDS) return false;
        collect_health(s, &m->series[visit->series], k);
        collect_shards(m, &m->series[visit->series], k);
        shards += k->policy.shards;
    }
    return true;
}

/* ---- samples ---- */

static void put_durations(struct prometheus *p, const struct keyspace_stats *stats)
{
    const size_t mark = prometheus_push_label(p, "kind", BYTES_OF("read"));

    prometheus_write_histogram(p, &stats->reads);
    prometheus_pop_labels(p, mark);
    prometheus_push_label(p, "kind", BYTES_OF("write"));
    prometheus_write_histogram(p, &stats->writes);
}

static void put_errors(struct prometheus *p, const struct keyspace_stats *stats)
{
    for (uint32_t i = 0; i < ERROR_LABELS; i++)
        prometheus_write_labelled(p, "code", error_labels[i], stats->errors[i]);
}

/* Writes one of a mirror's durations, unless the duration is unknown. */
static void put_mirror_ms(struct prometheus *p, const struct keyspace_series *k, int64_t ms)
{
    if (k->mirror.worst.state != MIRROR_NONE && ms >= 0)
        prometheus_write_seconds(p, (uint64_t)ms * NS_PER_MS);
}

static void put_multi_lag(const struct scrape *m, const struct keyspace_series *k)
{
    const struct multi_lag *lags = (const struct multi_lag *)(const void *)k->multi_lags.at;

    for (size_t i = 0; i < k->multi_lags.len / sizeof *lags; i++) {
        const struct meta_server *from = meta_server(&m->s->meta, lags[i].from);
        if (from == NULL) continue;
        const size_t mark = prometheus_push_label(m->p, "from", meta_text_bytes(&from->name));
        prometheus_write_seconds(m->p, lags[i].ns);
        prometheus_pop_labels(m->p, mark);
    }
}

/* Writes, for each region, the number of missing replicas or whether its loss is survived. */
static void put_regions(struct prometheus *p, const struct keyspace_series *k, bool missing)
{
    const struct region_sample *all = (const void *)k->regions.at;

    for (size_t i = 0; i < k->regions.len / sizeof *all; i++)
        prometheus_write_labelled(p, "region", all[i].name,
                                  missing ? all[i].missing : all[i].survives_loss);
}

static void put_location(const struct scrape *m)
{
    prometheus_push_label(m->p, "region", m->s->config.region);
    prometheus_push_label(m->p, "zone", m->s->config.zone);
    prometheus_write_integer(m->p, 1);
    prometheus_pop_labels(m->p, 0);
}

/* Writes a figure of the running resharding, or nothing while no resharding runs. */
static void put_reshard(const struct scrape *m, uint64_t value)
{
    if (m->s->meta.reshard.phase != RESHARD_IDLE)
        prometheus_write_labelled(m->p, "keyspace", m->s->meta.planned.name.at, value);
}

/* Returns the job after `r`, or the first job if `r` is NULL, and sets the labels to that job's.
 * Returns NULL after the last job. */
static const struct registration *next_job(const struct scrape *m, const struct registration *r)
{
    const struct registration_set *set = registrations_latest(m->s);

    r = r == NULL ? set->at : r + 1;
    prometheus_pop_labels(m->p, 0);
    if (r == set->at + set->n) return NULL;
    prometheus_push_label(m->p, "name", meta_text_bytes(&r->name));
    prometheus_push_label(m->p, "kind", bytes_of_str(registration_kind_name(r)));
    return r;
}

static void put_commands(const struct scrape *m)
{
    for (uint32_t id = 1; id < COMMAND_END; id++) {
        const uint64_t n = calls_count_since_start(m->s, (enum command_id)id);
        if (n > 0)
            prometheus_write_labelled(m->p, "command", command_by_id((enum command_id)id)->name, n);
    }
}

static void put_build_info(const struct scrape *m)
{
    char level[16];

    snprintf(level, sizeof level, "%u", m->s->config.feature_level);
    prometheus_push_label(m->p, "version", bytes_of_str(m->s->config.version));
    prometheus_write_labelled(m->p, "level", level, 1);
}

/* Writes, for each other server, whether it is reachable or its round-trip time. */
static void put_peers(const struct scrape *m, bool round_trips)
{
    const struct server *s = m->s;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct meta_server *server = s->meta.servers[i];
        const struct peer *peer = peer_find(s, server->id);
        if (server->id.v == s->identity.server.v) continue;
        prometheus_push_label(m->p, "peer", meta_text_bytes(&server->name));
        if (!round_trips)
            prometheus_write_integer(m->p, m->is_up[i]);
        else if (m->is_up[i] && peer != NULL && peer->round_trip_ns > 0)
            prometheus_write_seconds(m->p, peer->round_trip_ns);
        prometheus_pop_labels(m->p, 0);
    }
}

static void put_traffic(const struct scrape *m, enum peer_traffic counter)
{
    for (uint32_t i = 0; i < m->s->meta.n_servers; i++) {
        const struct meta_server *server = m->s->meta.servers[i];
        const struct peer *peer = peer_find(m->s, server->id);
        if (peer != NULL)
            prometheus_write_labelled(m->p, "peer", server->name.at, peer->traffic[counter]);
    }
}

/* Writes the value that the host reports under `name`. Returns false if there is none. */
static bool put_host_value(const struct scrape *m, const char *name)
{
    char value[64];
    const bool is_known = server_read_host_text(m->s, name, value, sizeof value);

    if (is_known) prometheus_write_sample(m->p, bytes_of_str(value));
    return is_known;
}

/* Writes one sample for each space-separated word in `words`. The sample is the value that the host
 * reports under a name that consists of `prefix`, the word and `suffix`. The word is also the value
 * of the label, unless the word has the form "value=name". */
static void put_host_values(const struct scrape *m, const char *label, const char *prefix,
                            const char *words, const char *suffix)
{
    for (struct bytes rest = bytes_of_str(words); rest.len > 0;) {
        struct bytes word = pop_item(&rest, ' '), value = word;
        char name[64];

        (void)bytes_pop_until(&word, '=', &value);
        snprintf(name, sizeof name, "%s%.*s%s", prefix, BYTES_ARGS(word), suffix);
        prometheus_push_label(m->p, label, value);
        put_host_value(m, name);
        prometheus_pop_labels(m->p, 0);
    }
}

/* Writes the CPU time of each thread that the host knows. */
static void put_thread_times(const struct scrape *m)
{
    char name[32];

    for (uint32_t i = 0;; i++) {
        snprintf(name, sizeof name, "io_thread_cpu_%u", i);
        prometheus_push_label(m->p, "thread", bytes_of_str(name + strlen("io_thread_cpu_")));
        if (!put_host_value(m, name)) return;
        prometheus_pop_labels(m->p, 0);
    }
}

/* Sets the label `user`. The label shows an unprintable byte as \xNN, so a backslash before an x is
 * escaped in that way too. Two users could otherwise have the same label. */
static void set_user_label(const struct scrape *m, struct bytes name)
{
    struct buf text = buf_new(m->s->mem);

    for (size_t i = 0; i < name.len; i++) {
        buf_put_u8(&text, name.at[i]);
        if (name.at[i] == '\\' && i + 1 < name.len && name.at[i + 1] == 'x') buf_putf(&text, "x5c");
    }
    prometheus_pop_labels(m->p, 0);
    prometheus_push_label(m->p, "user", buf_bytes(&text));
    buf_free(&text);
}

/* Returns the first user after `u` that has max-clients or max-rate, and sets its label. Starts at
 * the first user if `u` is NULL, and returns NULL at the end. */
static const struct user_entry *next_limited_user(const struct scrape *m,
                                                  const struct user_entry *u)
{
    const struct users *all = m->s->users;

    for (u = u != NULL ? u + 1 : all->entries; u < all->entries + all->n; u++) {
        if (u->user->limits.clients == 0 && u->user->limits.commands_per_second == 0) continue;
        set_user_label(m, u->user->name);
        return u;
    }
    return NULL;
}

/* ---- the rows of metric.def ---- */

static const char certificate_files[] =
    "server=certificate authority peer=peer_certificate peer_authority";

#define METRIC(name_, type_, labels_, help_, samples_)                                             \
    static void put_##name_(const struct scrape *m, const struct keyspace_series *k)               \
    {                                                                                              \
        const struct server *s = m->s;                                                             \
        struct prometheus *p = m->p;                                                               \
        (void)s, (void)p, (void)k;                                                                 \
        samples_;                                                                                  \
    }
#define KEYSPACE_METRIC(name_, type_, scope_, ...) METRIC(name_, type_, __VA_ARGS__)
#include "admin/status/metric.def"

static const struct metric {
    const char *name, *type, *help;
    bool by_keyspace;
    enum metric_scope scope;
    void (*put)(const struct scrape *m, const struct keyspace_series *k);
} metrics[] = {
#define METRIC(name_, type_, labels_, help_, ...)                                                  \
    {#name_, #type_, help_, false, KEYSPACES, put_##name_},
#define KEYSPACE_METRIC(name_, type_, scope_, labels_, help_, ...)                                 \
    {#name_, #type_, help_, true, scope_, put_##name_},
#include "admin/status/metric.def"
};

/* Writes the next metric, or only its samples for the next keyspace label. */
static void put_next_metric(struct scrape *m)
{
    const struct metric *metric = &metrics[m->next_metric];

    if (m->next_series == 0) {
        prometheus_start_family(m->p, metric->name, metric->type, metric->help);
        m->next_series = metric->scope != WITH_META;
    }
    const uint32_t end = metric->by_keyspace ? m->n_series - (metric->scope != WITH_NONE) : 0;
    if (!metric->by_keyspace) metric->put(m, NULL);
    if (m->next_series < end) {
        const struct keyspace_series *series = &m->series[m->next_series++];
        prometheus_push_label(m->p, "keyspace", bytes_of_str(series->label));
        metric->put(m, series);
        prometheus_pop_labels(m->p, 0);
    }
    if (m->next_series < end) return;
    m->next_series = 0;
    m->next_metric++;
}

struct scrape *metrics_scrape_start(struct server *s, struct buf *out)
{
    enum { SPECIAL_LABELS = 3 };
    struct scrape *m = mem_alloc_zeroed(s->mem, sizeof *m);

    s->admin->n_scrapes++;
    m->s = s;
    m->writer = prometheus_new(out);
    m->p = &m->writer;
    m->n_visits = s->meta.n_keyspaces;
    m->visits = mem_alloc(s->mem, (m->n_visits + 1) * sizeof *m->visits);
    m->series_cap = m->n_visits + SPECIAL_LABELS;
    m->series = mem_alloc(s->mem, m->series_cap * sizeof *m->series);
    create_series(m);
    collect_health(s, &m->series[0], NULL);
    return m;
}

bool metrics_scrape_continue(struct scrape *m)
{
    const struct meta *meta = &m->s->meta;
    const size_t end = m->p->out->len + STEP_BYTES;

    for (uint32_t i = 0; i < meta->n_servers; i++)
        m->is_up[i] = admin_is_server_up(m->s, meta->servers[i]->id);
    m->is_up[meta->n_servers] = false;
    if (m->next_metric == 0 && m->next_series == 0) {
        if (!collect_next_shards(m)) return false;
        info_export_metrics(m->s, &m->totals, m->p);
    }
    do
        put_next_metric(m);
    while (m->next_metric < sizeof metrics / sizeof *metrics && m->p->out->len < end);
    return m->next_metric == sizeof metrics / sizeof *metrics;
}

void metrics_scrape_free(struct scrape *m)
{
    struct mem *mem = m->s->mem;

    m->s->admin->n_scrapes--;
    for (uint32_t i = 0; i < m->n_series; i++) {
        buf_free(&m->series[i].multi_lags);
        buf_free(&m->series[i].regions);
    }
    mem_free(mem, m->series, m->series_cap * sizeof *m->series);
    mem_free(mem, m->visits, (m->n_visits + 1) * sizeof *m->visits);
    prometheus_free(m->p);
    mem_free(mem, m, sizeof *m);
}
