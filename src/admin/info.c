/* SPDX-License-Identifier: Apache-2.0 */
/* Implements INFO from the table in stat.def. Sections and fields have Redis' names where
 * Redis has them, so that Redis tools can read the output. A site is one server's replica
 * of a MODE multi shard. */
#include "admin/info.h"

#include <stdio.h>

#include "admin/admin.h"
#include "admin/eviction.h"
#include "admin/prometheus.h"
#include "admin/scrub.h"
#include "base/counters.h"
#include "base/json.h"
#include "base/text.h"
#include "controller/integrity.h"
#include "peer/clocks.h"
#include "peer/links.h"
#include "peer/secrets.h"
#include "pubsub/pubsub.h"
#include "route/stats/cross_slot.h"
#include "route/stats/report.h"
#include "shard/evict/access.h"
#include "shard/evict/history.h"
#include "txn/transact.h"
#include "wal/wal_time.h"

enum { TO_FORGET_COUNTED = 100000 };

/* The state of MODE multi replication between this server and one other server, summed
 * over the shards that have a replica on both. */
struct info_site {
    bool is_one, is_up;
    /* Number of writes that the other server lacks, or -1 if it has not reported its
     * state since a restart. */
    int64_t to_send;
    uint64_t to_come, behind_ms, bytes_sent;
};

enum info_format { FORMAT_INFO, FORMAT_JSON, FORMAT_METRICS };

/* The values from which INFO fields are computed. Values that need a scan of all shards
 * or connections are collected only if a requested section uses them. */
struct info {
    struct server *s;
    enum info_format format;
    /* The counters since the server started or, with FORMAT_INFO, since CONFIG RESETSTAT. */
    struct server_stats stats;
    struct shard_counts counts;
    struct present as;
    size_t used, peak;
    struct call_rates rates;
    bool rated;
    struct clients_figures clients;

    /* True once count_shards() has filled in the fields below, which are sums over the
     * local shards. */
    bool counted;
    struct shard_totals totals;
    uint64_t keys[N_DATABASES], changes, power_losses;
    struct store_ttl_totals ttls[N_DATABASES];
    uint32_t silent;

    /* Address of the master, if this server appears as a replica. */
    struct address master;
    struct admin_replica *others;
    uint32_t n_reachable, n_slaves;
    uint64_t position;

    /* The state of MODE multi replication with each server, in the order of
     * meta.servers. */
    struct info_site *sites;
    uint32_t n_sites; /* Number of local MODE multi shards. */
    /* Tombstone statistics of the shard with the oldest tombstone, except that the number
     * of tombstones (`n_tombstones`) is the total over all shards. */
    struct shard_site_stats forgets;

    /* Number of local MODE paxos shards. The three counters on the next line are sums
     * over those shards. */
    uint32_t n_acceptors;
    uint64_t buckets, ballot_conflicts_recent, agree_waits;
};

/* Adds the keys of a replica to the totals of its database. Under --present cluster,
 * clients add up the key counts of all masters, so only the keys of shards that this server
 * leads are counted. */
static void count_keys(struct info *i, const struct group_state *gs)
{
    if (gs->group.v == META_GROUP || (i->as.deals && !shard_is_ready_leader(gs->shard))) return;
    const uint8_t database = meta_group_database(&i->s->meta, gs->group);
    const struct store *store = shard_store(gs->shard);
    const struct store_ttl_totals ttls = store_ttl_totals(store);

    i->keys[database] += store_key_count(store);
    i->ttls[database].keys += ttls.keys;
    i->ttls[database].expiry_sum_ms += ttls.expiry_sum_ms;
}

void info_add_shard(const struct server *s, const struct group_state *gs,
                    struct shard_totals *totals)
{
    if (gs->shard == NULL) return;
    const bool leads = shard_is_ready_leader(gs->shard);

    totals->table_bytes += store_memtable_bytes(shard_store(gs->shard));
    totals->locks += shard_count_locks(gs->shard);
    totals->led += leads && !shard_is_leaderless(gs->shard);
    totals->followed += !leads;
    txn_add_in_doubt_stats(s, gs, &totals->doubts);
}

static uint64_t history_total_bytes(const struct server *s)
{
    uint64_t bytes = 0;

    for (uint32_t at = 0; at < s->n_groups; at++) {
        const struct shard *replica = s->all_groups[at]->shard;
        if (replica != NULL && shard_access_history(replica) != NULL)
            bytes += history_bytes(shard_access_history(replica));
    }
    return bytes;
}

/* Computes the sums over the local shards. */
static void count_shards(struct info *i)
{
    if (i->counted) return;
    i->counted = true;
    for (uint32_t at = 0; at < i->s->n_groups; at++) {
        const struct group_state *gs = i->s->all_groups[at];
        if (gs->shard == NULL) continue;
        info_add_shard(i->s, gs, &i->totals);
        const struct store *store = shard_store(gs->shard);
        const struct raft_info raft = shard_raft_status(gs->shard);
        i->changes += shard_applied_index(gs->shard).v - store_checkpoint_base(store).index.v;
        i->power_losses += raft.power_losses;
        i->silent += raft.is_idle;
        if (i->format == FORMAT_INFO) count_keys(i, gs);
    }
}

/* Writes the ids of the shards that in-doubt transactions wait for, separated by spaces.
 * Returns false if there are none. */
static bool put_awaited(const struct info *i, struct buf *out)
{
    for (uint32_t at = 0; at < i->totals.doubts.n_groups; at++)
        buf_putf(out, "%s%u", at > 0 ? " " : "", i->totals.doubts.groups[at].v);
    return i->totals.doubts.n_groups > 0;
}

static void look_at_clients(struct info *i)
{
    i->s->admin->clients(i->s, &i->clients);
}

/* Collects the values of INFO's Replication section, which lists the other reachable
 * servers as Redis replicas. The list is empty if this server appears to the client as a
 * replica itself, or as one of several masters (--present cluster). */
static void look_at_others(struct info *i)
{
    count_shards(i);
    i->n_reachable = admin_replicas(i->s, &i->others, &i->position);
    i->n_slaves = i->as.replica || i->as.deals ? 0 : i->n_reachable;
    admin_address_of(i->s, i->as.master, &i->master);
}

static void add_site(struct info *i, const struct causal_peer_status *other)
{
    const uint32_t at = meta_server_index(&i->s->meta, other->id);
    /* Skip a replica whose server has just been removed from the cluster. */
    if (at == i->s->meta.n_servers) return;
    struct info_site *site = &i->sites[at];
    const uint64_t behind_ms = other->lag_ns / NS_PER_MS;

    site->is_one = true;
    site->is_up = other->is_connected;
    site->to_come += other->n_to_receive;
    site->bytes_sent += other->bytes_sent;
    if (other->last_contact.ns == 0 || site->to_send < 0)
        site->to_send = -1;
    else
        site->to_send += (int64_t)other->n_to_send;
    if (behind_ms > site->behind_ms) site->behind_ms = behind_ms;
}

static void look_at_sites(struct info *i)
{
    struct server *s = i->s;

    i->sites = mem_alloc_zeroed(s->mem, s->meta.n_servers * sizeof *i->sites);
    for (uint32_t at = 0; at < s->n_groups; at++) {
        struct shard *shard = s->all_groups[at]->shard;
        struct causal_peer_status other;
        if (shard == NULL || !shard_is_leaderless(shard) || shard_is_acceptor(shard)) continue;
        i->n_sites++;
        for (uint32_t n = 0; shard_get_site_status(shard, n, s->now, s->wall, &other); n++)
            add_site(i, &other);
        const uint64_t before = i->forgets.n_tombstones;
        const struct shard_site_stats info = shard_get_site_stats(
            shard, s->wall, before < TO_FORGET_COUNTED ? TO_FORGET_COUNTED - before : 0);
        if (info.oldest_tombstone_ms > i->forgets.oldest_tombstone_ms) i->forgets = info;
        i->forgets.n_tombstones = before + info.n_tombstones;
    }
}

static void look_at_acceptors(struct info *i)
{
    for (uint32_t at = 0; at < i->s->n_groups; at++) {
        const struct group_state *gs = i->s->all_groups[at];
        if (gs->shard == NULL || !shard_is_acceptor(gs->shard)) continue;
        const struct report_acceptor one = report_paxos_stats(i->s, gs);
        i->n_acceptors++;
        i->buckets += one.slots_owned;
        i->ballot_conflicts_recent += one.ballot_conflicts_recent;
        i->agree_waits += one.n_waiting;
    }
}

/* ---- formatters: each writes a value and returns true, or returns false if there is
 * none ---- */

static bool number(struct buf *out, uint64_t v)
{
    buf_putf(out, "%llu", (unsigned long long)v);
    return true;
}

static bool signed_number(struct buf *out, int64_t v)
{
    buf_putf(out, "%lld", (long long)v);
    return true;
}

static bool decimals(struct buf *out, int places, double v)
{
    buf_putf(out, "%.*f", places, v);
    return true;
}

static bool hex(struct buf *out, int digits, uint64_t v)
{
    buf_putf(out, "%0*llx", digits, (unsigned long long)v);
    return true;
}

static bool text(struct buf *out, const char *v)
{
    buf_putf(out, "%s", v);
    return true;
}

static bool human(struct buf *out, uint64_t bytes)
{
    const double v = (double)bytes;

    if (bytes < 1024)
        buf_putf(out, "%lluB", (unsigned long long)bytes);
    else if (bytes < 1 << 20)
        buf_putf(out, "%.2fK", v / 1024);
    else if (bytes < 1 << 30)
        buf_putf(out, "%.2fM", v / (1 << 20));
    else
        buf_putf(out, "%.2fG", v / (1 << 30));
    return true;
}

bool info_host_value(const struct server *s, struct buf *out, const char *name)
{
    char v[4096];

    return s->config.config_get != NULL &&
           s->config.config_get(s->config.host_ctx, name, v, sizeof v) && text(out, v);
}

static bool fingerprint(const struct server *s, struct bytes secret, struct buf *out)
{
    char digits[FINGERPRINT_TEXT_MAX];

    return secret_fingerprint(s, secret, digits) && text(out, digits);
}

static bool fragmentation(const struct info *i, struct buf *out)
{
    const size_t start = out->len;
    int64_t rss;

    if (!info_host_value(i->s, out, "used_memory_rss")) return false;
    const bool known = parse_i64((struct bytes){out->at + start, out->len - start}, &rss);
    out->len = start;
    return known && decimals(out, 2, (double)rss / (double)i->used);
}

/* Returns whether the offsets of the clock are reported. They are unknown until the clocks
 * have been compared. The INFO command prints 0 then, because programs expect the fields. */
static bool has_clock_offset(const struct info *i)
{
    return i->format == FORMAT_INFO || clock_sync_local_clock(i->s)->state != CLOCK_UNKNOWN;
}

static uint64_t since_s(const struct server *s, struct instant then)
{
    return (s->now.ns - then.ns) / NS_PER_SEC;
}

static void put_slaves(const struct info *i, struct buf *out)
{
    for (uint32_t n = 0; n < i->n_slaves; n++) {
        const struct admin_replica *r = &i->others[n];
        buf_putf(out, "slave%u:ip=%s,port=%lld,state=online,offset=%llu,lag=%llu\r\n", n,
                 r->at.host, (long long)r->at.port, (unsigned long long)(i->position - r->behind),
                 (unsigned long long)r->silent_s);
    }
}

static void put_io_threads(const struct server *s, struct buf *out)
{
    for (uint32_t i = 0;; i++) {
        const size_t start = out->len;
        char name[32];

        snprintf(name, sizeof name, "io_thread_%u", i);
        buf_putf(out, "%s:", name);
        if (!info_host_value(s, out, name)) {
            out->len = start;
            return;
        }
        buf_putf(out, "\r\n");
    }
}

static void put_peer_traffic(const struct server *s, struct buf *out)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct peer *p = peer_find(s, s->meta.servers[i]->id);
        if (p == NULL) continue;
        buf_putf(out,
                 "peer%u:name=%s,sent=%llu,sent_uncompressed=%llu,received=%llu,"
                 "received_uncompressed=%llu\r\n",
                 n++, s->meta.servers[i]->name.at, (unsigned long long)p->traffic[PEER_SENT],
                 (unsigned long long)p->traffic[PEER_SENT_UNCOMPRESSED],
                 (unsigned long long)p->traffic[PEER_RECEIVED],
                 (unsigned long long)p->traffic[PEER_RECEIVED_UNCOMPRESSED]);
    }
}

static void put_multi_replicas(const struct info *i, struct buf *out, const char *prefix)
{
    uint32_t n = 0;

    for (uint32_t at = 0; at < i->s->meta.n_servers; at++) {
        const struct info_site *site = &i->sites[at];
        if (!site->is_one) continue;
        buf_putf(out,
                 "%s%u:name=%s,state=%s,to_send=%lld,behind_ms=%llu,to_come=%llu,"
                 "bytes_sent=%llu\r\n",
                 prefix, n++, i->s->meta.servers[at]->name.at, site->is_up ? "up" : "down",
                 (long long)site->to_send, (unsigned long long)site->behind_ms,
                 (unsigned long long)site->to_come, (unsigned long long)site->bytes_sent);
    }
}

static const char *waits_for(const struct info *i)
{
    const struct meta_server *server = meta_server(&i->s->meta, i->forgets.waits_for);

    return server == NULL ? "" : server->name.at;
}

/* Returns the average remaining time of some keys, or 0 if there are none. */
static uint64_t average_ttl_ms(const struct store_ttl_totals *ttls, struct wall_time now)
{
    const double longest_ms = 0x1p62;

    if (ttls->keys == 0) return 0;
    const double ms = ttls->expiry_sum_ms / (double)ttls->keys - (double)now.ms;
    return (uint64_t)(ms < 0 ? 0 : ms > longest_ms ? longest_ms : ms);
}

static uint64_t wal_retention_s(const struct server *s)
{
    const int64_t since_ms = s->wal != NULL ? wal_retained_since_ms(s->wal) : 0;

    return since_ms != 0 && since_ms < s->wall.ms ? (uint64_t)(s->wall.ms - since_ms) / 1000 : 0;
}

/* Writes the lines of the Keyspace section. `keys` includes uncommitted changes and the
 * totals of the TTLs do not, so `expires` could briefly exceed `keys`. */
static void put_keys(const struct info *i, struct buf *out)
{
    for (uint32_t n = 0; n < N_DATABASES; n++) {
        const uint64_t keys = i->keys[n], expires = i->ttls[n].keys;
        if (keys == 0) continue;
        buf_putf(out, "db%u:keys=%llu,expires=%llu,avg_ttl=%llu\r\n", n, (unsigned long long)keys,
                 (unsigned long long)(expires < keys ? expires : keys),
                 (unsigned long long)average_ttl_ms(&i->ttls[n], i->s->wall));
    }
}

static const char *const clock_states[] = {[CLOCK_UNKNOWN] = "unknown",
                                           [CLOCK_GOOD] = "ok",
                                           [CLOCK_SKEWED] = "off",
                                           [CLOCK_DIVERGED] = "apart"};

/* ---- the rows of stat.def ---- */

#define STAT(name_, type_, unit_, help_, value_)                                                   \
    static bool put_##name_(const struct info *i, struct buf *out)                                 \
    {                                                                                              \
        struct server *s = i->s;                                                                   \
        (void)s;                                                                                   \
        return value_;                                                                             \
    }
#define LINES(name_, help_, lines_) STAT(name_, LINES, "", help_, (lines_, true))
#define LINES_ALIASED(name_, old_name_, help_, put_lines_)                                         \
    LINES(name_, help_, (put_lines_(i, out, #name_), put_lines_(i, out, #old_name_)))
#include "admin/stat.def"

enum stat_type { STAT_TEXT, STAT_GAUGE, STAT_COUNTER };

static const struct row {
    /* Title of an INFO section, or NULL if this table row describes a field. */
    const char *title;
    /* The section is omitted by default, as in Redis. Such a section is printed if
     * requested by name, or with "all" or "everything". */
    bool by_name;
    void (*look)(struct info *i);
    /* Name of the INFO field, or NULL if the `put` callback writes whole "name:value"
     * lines. */
    const char *name;
    const char *old_name; /* Earlier name of the section or field, or NULL. */
    bool (*put)(const struct info *i, struct buf *out);
    enum stat_type type;
    const char *unit, *help;
    /* If not NULL, this row only exports the previous row's field under this name. */
    const char *metric;
} rows[] = {
#define SECTION(title_, by_name_, look_) {.title = title_, .by_name = by_name_, .look = look_},
#define FIELD(name_, type_, unit_, help_, ...)                                                     \
    .name = #name_, .put = put_##name_, .type = STAT_##type_, .unit = unit_, .help = help_
#define STAT(...) {FIELD(__VA_ARGS__)},
#define EXPORT(name_) {.metric = #name_},
#define LINES(name_, ...) {.put = put_##name_},
#define SECTION_ALIASED(title_, old_name_, by_name_, look_)                                        \
    {.title = title_, .old_name = old_name_, .by_name = by_name_, .look = look_},
#define STAT_ALIASED(name_, old_name_, ...) {FIELD(name_, __VA_ARGS__), .old_name = #old_name_},
#include "admin/stat.def"
};
enum { ROWS = sizeof rows / sizeof *rows };

static void info_begin(struct info *i, struct server *s, enum info_format format)
{
    static const struct client_ctx new_client;
    const size_t used = s->mem->used, peak = s->route->calls.memory_peak;

    *i = (struct info){
        .s = s,
        .format = format,
        .stats = s->stats,
        .counts = keyspace_stats_shard_total(s),
        .as = present_to(s, format == FORMAT_INFO ? s->admin->asking : &new_client),
        .used = used,
        .peak = peak > used ? peak : used,
    };
    i->rated = calls_compute_rates(s, &i->rates);
    if (format != FORMAT_INFO) return;
    counters_add(&i->stats, &s->admin->reset_stats, sizeof i->stats, -1);
    counters_add(&i->counts, &s->admin->reset_counts, sizeof i->counts, -1);
}

static void info_end(struct info *i)
{
    struct server *s = i->s;

    if (i->others != NULL) admin_replicas_free(s, i->others);
    if (i->sites != NULL) mem_free(s->mem, i->sites, s->meta.n_servers * sizeof *i->sites);
}

void info_reset(struct server *s)
{
    s->admin->reset_stats = s->stats;
    s->admin->reset_counts = keyspace_stats_shard_total(s);
    calls_reset(s);
}

/* ---- the INFO command ---- */

static bool is_asked(const struct row *section, const struct bytes *asked, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        if (bytes_equal_nocase(asked[i], section->title) || bytes_equal_nocase(asked[i], "all") ||
            bytes_equal_nocase(asked[i], "everything"))
            return true;
        if (!section->by_name && bytes_equal_nocase(asked[i], "default")) return true;
    }
    return n == 0 && !section->by_name;
}

/* Returns the heading under which a section is printed, or NULL if the section was not
 * requested. A renamed section keeps its old heading unless the client requests the new
 * name, because some programs look fields up by section. */
static const char *heading_of(const struct row *section, const struct bytes *asked, uint32_t n)
{
    if (section->old_name == NULL) return is_asked(section, asked, n) ? section->title : NULL;
    for (uint32_t i = 0; i < n; i++) {
        if (bytes_equal_nocase(asked[i], section->title)) return section->title;
        if (bytes_equal_nocase(asked[i], section->old_name)) return section->old_name;
    }
    return is_asked(section, asked, n) ? section->old_name : NULL;
}

static void put_line(const struct row *line, const char *name, const struct info *i,
                     struct buf *out)
{
    const size_t start = out->len;

    if (name != NULL) buf_putf(out, "%s:", name);
    if (!line->put(i, out))
        out->len = start;
    else if (name != NULL)
        buf_put(out, "\r\n", 2);
}

void admin_info(struct server *s, const struct bytes *args, uint32_t n_args, struct reply *r)
{
    struct buf text = buf_new(s->mem);
    const char *heading = NULL;
    struct info i;

    info_begin(&i, s, FORMAT_INFO);
    for (const struct row *row = rows; row < rows + ROWS; row++) {
        if (row->title == NULL) {
            if (heading == NULL || row->metric != NULL) continue;
            put_line(row, row->name, &i, &text);
            if (row->old_name != NULL) put_line(row, row->old_name, &i, &text);
            continue;
        }
        heading = heading_of(row, args + 1, n_args - 1);
        if (heading == NULL) continue;
        buf_putf(&text, "%s# %s\r\n", text.len > 0 ? "\r\n" : "", heading);
        if (row->look != NULL) row->look(&i);
    }
    info_end(&i);
    reply_verbatim(r, "txt", buf_bytes(&text));
    buf_free(&text);
}

/* ---- JSON and metrics ---- */

void info_json(struct server *s, struct buf *out)
{
    struct buf value = buf_new(s->mem);
    struct info i;

    info_begin(&i, s, FORMAT_JSON);
    buf_put_u8(out, '{');
    for (const struct row *row = rows; row < rows + ROWS; row++) {
        if (row->look != NULL) row->look(&i);
        value.len = 0;
        if (row->name == NULL || !row->put(&i, &value)) continue;
        json_put_name(out, row->name);
        if (row->type == STAT_TEXT)
            json_put_text(out, buf_bytes(&value));
        else
            buf_put(out, value.at, value.len);
    }
    buf_put_u8(out, '}');
    info_end(&i);
    buf_free(&value);
}

/* Converts an integer number of milliseconds to seconds. */
static void ms_to_seconds(struct buf *value)
{
    int64_t ms = 0;

    check(parse_i64(buf_bytes(value), &ms));
    value->len = 0;
    decimals(value, 3, (double)ms / 1000);
}

void info_export(struct server *s, const struct shard_totals *totals, struct prometheus *p)
{
    struct buf value = buf_new(s->mem);
    struct info i;

    info_begin(&i, s, FORMAT_METRICS);
    i.totals = *totals;
    look_at_clients(&i);
    for (const struct row *row = rows; row < rows + ROWS; row++) {
        if (row->metric == NULL) continue;
        const struct row *field = row - 1;
        value.len = 0;
        if (!field->put(&i, &value)) continue;
        if (strcmp(field->unit, "ms") == 0) ms_to_seconds(&value);
        prometheus_family(p, row->metric, field->type == STAT_COUNTER ? "counter" : "gauge",
                          field->help);
        prometheus_sample(p, buf_bytes(&value));
    }
    info_end(&i);
    buf_free(&value);
}
