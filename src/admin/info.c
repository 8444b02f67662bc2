/* SPDX-License-Identifier: Apache-2.0 */
/* Implements INFO from the table in stat.def. Sections and fields have Redis' names where
 * Redis has them, so that Redis tools can read the output. A site is one server's replica
 * of a MODE multi shard. */
#include "admin/info.h"

#include <stdio.h>

#include "admin/admin.h"
#include "admin/eviction.h"
#include "admin/hotkeys.h"
#include "admin/prometheus.h"
#include "admin/scrub.h"
#include "base/json.h"
#include "base/stats/counters.h"
#include "base/text.h"
#include "controller/reconcile/integrity.h"
#include "controller/retention/state.h"
#include "peer/clock_sync.h"
#include "peer/links.h"
#include "peer/secrets.h"
#include "pubsub/pubsub.h"
#include "route/cross_slot.h"
#include "route/request/authorize.h"
#include "route/stats/report.h"
#include "shard/evict/access.h"
#include "shard/evict/history.h"
#include "txn/coordinator.h"
#include "wal/wal_time.h"

enum { TOMBSTONES_COUNTED_MAX = 100000 };

/* The state of MODE multi replication between this server and one other server, summed
 * over the shards that have a replica on both. */
struct info_site {
    bool shares_shard, is_up;
    /* Number of writes that the other server is missing, or -1 if it has not reported its state
     * since a restart. */
    int64_t to_send;
    uint64_t to_receive, behind_ms, bytes_sent;
};

enum info_format { FORMAT_INFO, FORMAT_JSON, FORMAT_METRICS };

/* The values from which INFO fields are computed. Values that need a scan of all shards
 * or connections are collected only if a requested section uses them. */
struct info_values {
    struct server *s;
    enum info_format format;
    struct viewer viewer;
    /* The counters since the server started or, with FORMAT_INFO, since CONFIG RESETSTAT. */
    struct server_stats stats;
    struct shard_counts counts;
    struct presented_role role;
    size_t used_bytes, peak_bytes;
    struct connection_limit limit;
    struct call_rates rates;
    bool has_rates;
    struct client_connection_stats clients;

    /* True once collect_shard_totals() has filled in the fields below, which are sums over the
     * local shards. */
    bool has_shard_totals;
    struct shard_totals totals;
    uint64_t keys[N_DATABASES], changes, power_losses;
    struct store_ttl_totals ttls[N_DATABASES];
    uint32_t n_idle_shards;

    /* Address of the master, if this server appears as a replica. */
    struct host_port master;
    struct admin_replica *replicas;
    uint32_t n_reachable, n_slaves;
    uint64_t position;

    /* The state of MODE multi replication with each server, in the order of
     * meta.servers. */
    struct info_site *sites;
    uint32_t n_sites; /* Number of local MODE multi shards. */
    /* Tombstone statistics of the shard with the oldest tombstone, except that the number of
     * tombstones is the total over all shards. */
    struct shard_site_stats tombstones;

    /* Number of local MODE paxos shards. The three counters on the next line are sums
     * over those shards. */
    uint32_t n_acceptors;
    uint64_t n_owned_slots, ballot_conflicts_recent, paxos_waits;
};

/* Adds the keys of a replica to the totals of its database. Under --present cluster,
 * clients add up the key counts of all masters, so only the keys of shards that this server
 * leads are counted. */
static void add_replica_keys(struct info_values *i, const struct group_state *gs)
{
    if (gs->group.v == META_GROUP || (i->role.divides_slots && !shard_is_ready_leader(gs->shard)))
        return;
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

    totals->memtable_bytes += store_memtable_bytes(shard_store(gs->shard));
    totals->locks += shard_count_locks(gs->shard);
    totals->n_led += leads && !shard_is_leaderless(gs->shard);
    totals->n_followed += !leads;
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
static void collect_shard_totals(struct info_values *i)
{
    if (i->has_shard_totals) return;
    i->has_shard_totals = true;
    for (uint32_t at = 0; at < i->s->n_groups; at++) {
        const struct group_state *gs = i->s->all_groups[at];
        if (gs->shard == NULL) continue;
        info_add_shard(i->s, gs, &i->totals);
        const struct store *store = shard_store(gs->shard);
        const struct raft_info raft = shard_raft_status(gs->shard);
        i->changes += shard_applied_index(gs->shard).v - store_checkpoint_base(store).index.v;
        i->power_losses += raft.power_losses;
        i->n_idle_shards += raft.is_idle;
        if (i->format == FORMAT_INFO) add_replica_keys(i, gs);
    }
}

/* Writes the ids of the shards that in-doubt transactions wait for, separated by spaces.
 * Returns false if there are none. */
static bool put_awaited_shard_ids(const struct info_values *i, struct buf *out)
{
    for (uint32_t at = 0; at < i->totals.doubts.n_groups; at++)
        buf_putf(out, "%s%u", at > 0 ? " " : "", i->totals.doubts.groups[at].v);
    return i->totals.doubts.n_groups > 0;
}

static void collect_client_stats(struct info_values *i)
{
    i->s->admin->get_client_stats(i->s, &i->clients);
}

/* Collects the values of INFO's Replication section, which lists the other reachable
 * servers as Redis replicas. The list is empty if this server appears to the client as a
 * replica itself, or as one of several masters (--present cluster). */
static void collect_replication_stats(struct info_values *i)
{
    collect_shard_totals(i);
    i->n_reachable = admin_list_replicas(i->s, i->role.port, &i->replicas, &i->position);
    i->n_slaves = i->role.is_replica || i->role.divides_slots ? 0 : i->n_reachable;
    address_as_master(i->s, i->role.master, i->role.port, &i->master);
}

static void add_site_stats(struct info_values *i, const struct causal_peer_status *other)
{
    const uint32_t at = meta_server_index(&i->s->meta, other->id);
    /* Skip a replica whose server has just been removed from the cluster. */
    if (at == i->s->meta.n_servers) return;
    struct info_site *site = &i->sites[at];
    const uint64_t behind_ms = other->lag_ns / NS_PER_MS;

    site->shares_shard = true;
    site->is_up = other->is_connected;
    site->to_receive += other->n_to_receive;
    site->bytes_sent += other->bytes_sent;
    if (other->last_contact.ns == 0 || site->to_send < 0)
        site->to_send = -1;
    else
        site->to_send += (int64_t)other->n_to_send;
    if (behind_ms > site->behind_ms) site->behind_ms = behind_ms;
}

static void collect_multi_stats(struct info_values *i)
{
    struct server *s = i->s;

    i->sites = mem_alloc_zeroed(s->mem, s->meta.n_servers * sizeof *i->sites);
    for (uint32_t at = 0; at < s->n_groups; at++) {
        struct shard *shard = s->all_groups[at]->shard;
        struct causal_peer_status other;
        if (shard == NULL || !shard_has_capability(shard, CAPABILITY_MERGES_WRITES)) continue;
        i->n_sites++;
        for (uint32_t n = 0; shard_get_site_status(shard, n, s->now, s->wall, &other); n++)
            add_site_stats(i, &other);
        const uint64_t before = i->tombstones.n_tombstones;
        const struct shard_site_stats info = shard_get_site_stats(
            shard, s->wall, before < TOMBSTONES_COUNTED_MAX ? TOMBSTONES_COUNTED_MAX - before : 0);
        if (info.oldest_tombstone_ms > i->tombstones.oldest_tombstone_ms) i->tombstones = info;
        i->tombstones.n_tombstones = before + info.n_tombstones;
    }
}

static void collect_paxos_stats(struct info_values *i)
{
    for (uint32_t at = 0; at < i->s->n_groups; at++) {
        const struct group_state *gs = i->s->all_groups[at];
        if (gs->shard == NULL || !shard_has_capability(gs->shard, CAPABILITY_SLOT_OWNERS)) continue;
        const struct report_acceptor acceptor = report_paxos_stats(i->s, gs);
        i->n_acceptors++;
        i->n_owned_slots += acceptor.slots_owned;
        i->ballot_conflicts_recent += acceptor.ballot_conflicts_recent;
        i->paxos_waits += acceptor.n_waiting;
    }
}

/* ---- formatters: each writes a value and returns true, or returns false if there is
 * none ---- */

static bool put_number(struct buf *out, uint64_t v)
{
    buf_putf(out, "%llu", (unsigned long long)v);
    return true;
}

static bool put_signed(struct buf *out, int64_t v)
{
    buf_putf(out, "%lld", (long long)v);
    return true;
}

static bool put_decimal(struct buf *out, int places, double v)
{
    buf_putf(out, "%.*f", places, v);
    return true;
}

static bool put_hex(struct buf *out, int digits, uint64_t v)
{
    buf_putf(out, "%0*llx", digits, (unsigned long long)v);
    return true;
}

static bool put_text(struct buf *out, const char *v)
{
    buf_putf(out, "%s", v);
    return true;
}

static bool put_human_bytes(struct buf *out, uint64_t bytes)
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

/* Appends a value that only the host knows, such as the CPU time. Returns false if the
 * host does not supply the value. */
static bool info_append_host_value(const struct server *s, struct buf *out, const char *name)
{
    char v[4096];

    return server_read_host_text(s, name, v, sizeof v) && put_text(out, v);
}

static bool has_save_failed(const struct server *s)
{
    char error[8];

    return s->store_priority_until.ns != 0 ||
           server_read_host_text(s, "rdb_last_bgsave_error", error, sizeof error);
}

/* Appends why the last save has failed. The reason can name a key. */
static bool put_save_error(const struct info_values *i, struct buf *out)
{
    char error[4096];

    if (!server_read_host_text(i->s, "rdb_last_bgsave_error", error, sizeof error)) return false;
    const struct bytes shown = private_names_for((struct private_names){bytes_of_str(error)},
                                                 i->viewer);
    buf_put(out, shown.at, shown.len);
    return true;
}

static bool put_fingerprint(const struct server *s, struct bytes secret, struct buf *out)
{
    char digits[FINGERPRINT_TEXT_MAX];

    return secret_fingerprint(s, secret, digits) && put_text(out, digits);
}

static bool put_fragmentation_ratio(const struct info_values *i, struct buf *out)
{
    char text[32];
    int64_t rss;

    return server_read_host_text(i->s, "used_memory_rss", text, sizeof text) &&
           parse_i64(bytes_of_str(text), &rss) &&
           put_decimal(out, 2, (double)rss / (double)i->used_bytes);
}

/* Returns whether INFO reports the clock offsets, which are unknown until the servers have compared
 * their clocks. Until then the INFO command prints 0, because programs expect the fields. */
static bool has_clock_offset(const struct info_values *i)
{
    return i->format == FORMAT_INFO || clock_sync_local_clock(i->s)->state != CLOCK_UNKNOWN;
}

static uint64_t seconds_since(const struct server *s, struct instant then)
{
    return (s->now.ns - then.ns) / NS_PER_SEC;
}

static void put_slaves(const struct info_values *i, struct buf *out)
{
    for (uint32_t n = 0; n < i->n_slaves; n++) {
        const struct admin_replica *r = &i->replicas[n];
        buf_putf(out, "slave%u:ip=%s,port=%lld,state=online,offset=%llu,lag=%llu\r\n", n,
                 r->address.host, (long long)r->address.port,
                 (unsigned long long)(i->position - r->lag_entries),
                 (unsigned long long)r->last_contact_s);
    }
}

static void put_io_threads(const struct server *s, struct buf *out)
{
    char name[32], value[4096];

    for (uint32_t i = 0;; i++) {
        snprintf(name, sizeof name, "io_thread_%u", i);
        if (!server_read_host_text(s, name, value, sizeof value)) return;
        buf_putf(out, "%s:%s\r\n", name, value);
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

static void put_multi_replicas(const struct info_values *i, struct buf *out, const char *prefix)
{
    uint32_t n = 0;

    for (uint32_t at = 0; at < i->s->meta.n_servers; at++) {
        const struct info_site *site = &i->sites[at];
        if (!site->shares_shard) continue;
        buf_putf(out,
                 "%s%u:name=%s,state=%s,to_send=%lld,behind_ms=%llu,to_come=%llu,"
                 "bytes_sent=%llu\r\n",
                 prefix, n++, i->s->meta.servers[at]->name.at, site->is_up ? "up" : "down",
                 (long long)site->to_send, (unsigned long long)site->behind_ms,
                 (unsigned long long)site->to_receive, (unsigned long long)site->bytes_sent);
    }
}

static const char *tombstone_blocker_name(const struct info_values *i)
{
    const struct meta_server *server = meta_server(&i->s->meta, i->tombstones.waits_for);

    return server == NULL ? "" : server->name.at;
}

/* Returns the average remaining TTL of the keys in `ttls`, or 0 if there are none. */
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
static void put_keyspace_lines(const struct info_values *i, struct buf *out)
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
    static bool put_##name_(const struct info_values *i, struct buf *out)                          \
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

static const struct info_row {
    /* Title of an INFO section, or NULL if this table row describes a field. */
    const char *title;
    /* The section is omitted by default, as in Redis. Such a section is printed if
     * requested by name, or with "all" or "everything". */
    bool only_on_request;
    void (*collect)(struct info_values *i);
    /* Name of the INFO field, or NULL if the `put` callback writes whole "name:value"
     * lines. */
    const char *name;
    const char *old_name; /* Earlier name of the section or field, or NULL. */
    bool (*put)(const struct info_values *i, struct buf *out);
    enum stat_type type;
    const char *unit, *help;
    /* If not NULL, this row only exports the previous row's field under this name. */
    const char *metric;
} info_rows[] = {
#define SECTION(title_, by_name_, look_)                                                           \
    {.title = title_, .only_on_request = by_name_, .collect = look_},
#define FIELD(name_, type_, unit_, help_, ...)                                                     \
    .name = #name_, .put = put_##name_, .type = STAT_##type_, .unit = unit_, .help = help_
#define STAT(...) {FIELD(__VA_ARGS__)},
#define EXPORT(name_) {.metric = #name_},
#define LINES(name_, ...) {.put = put_##name_},
#define SECTION_ALIASED(title_, old_name_, by_name_, look_)                                        \
    {.title = title_, .old_name = old_name_, .only_on_request = by_name_, .collect = look_},
#define STAT_ALIASED(name_, old_name_, ...) {FIELD(name_, __VA_ARGS__), .old_name = #old_name_},
#include "admin/stat.def"
};
enum { INFO_ROW_COUNT = sizeof info_rows / sizeof *info_rows };

static void init_info_values(struct info_values *i, struct server *s, enum info_format format)
{
    static const struct client_ctx new_client;
    const size_t used = s->mem->used, peak = s->route->calls.memory_peak;

    *i = (struct info_values){
        .s = s,
        .format = format,
        .viewer = format == FORMAT_INFO   ? client_viewer(s->admin->current_client, COMMAND_INFO)
                  : format == FORMAT_JSON ? VIEWER_OPERATOR
                                          : VIEWER_PUBLIC,
        .stats = s->stats,
        .counts = keyspace_stats_shard_total(s),
        .role = presentation_role_for_client(s, format == FORMAT_INFO ? s->admin->current_client
                                                                      : &new_client),
        .limit = admin_connection_limit(s, format == FORMAT_INFO ? s->admin->current_client : NULL),
        .used_bytes = used,
        .peak_bytes = peak > used ? peak : used,
    };
    i->has_rates = calls_compute_rates(s, &i->rates);
    if (format != FORMAT_INFO) return;
    counters_add(&i->stats, &s->admin->reset_stats, sizeof i->stats, -1);
    counters_add(&i->counts, &s->admin->reset_counts, sizeof i->counts, -1);
}

static void free_info_values(struct info_values *i)
{
    struct server *s = i->s;

    if (i->replicas != NULL) admin_replicas_free(s, i->replicas);
    if (i->sites != NULL) mem_free(s->mem, i->sites, s->meta.n_servers * sizeof *i->sites);
}

void info_reset_counters(struct server *s)
{
    s->admin->reset_stats = s->stats;
    s->admin->reset_counts = keyspace_stats_shard_total(s);
    calls_reset(s);
}

/* ---- the INFO command ---- */

static bool is_section_requested(const struct info_row *section, const struct bytes *requested,
                                 uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        if (bytes_equal_nocase(requested[i], section->title) ||
            bytes_equal_nocase(requested[i], "all") ||
            bytes_equal_nocase(requested[i], "everything"))
            return true;
        if (!section->only_on_request && bytes_equal_nocase(requested[i], "default")) return true;
    }
    return n == 0 && !section->only_on_request;
}

/* Returns the heading under which a section is printed, or NULL if the section was not
 * requested. A renamed section keeps its old heading unless the client requests the new
 * name, because some programs look fields up by section. */
static const char *section_heading(const struct info_row *section, const struct bytes *requested,
                                   uint32_t n)
{
    if (section->old_name == NULL)
        return is_section_requested(section, requested, n) ? section->title : NULL;
    for (uint32_t i = 0; i < n; i++) {
        if (bytes_equal_nocase(requested[i], section->title)) return section->title;
        if (bytes_equal_nocase(requested[i], section->old_name)) return section->old_name;
    }
    return is_section_requested(section, requested, n) ? section->old_name : NULL;
}

static void put_info_line(const struct info_row *line, const char *name,
                          const struct info_values *i, struct buf *out)
{
    const size_t start = out->len;

    if (name != NULL) buf_putf(out, "%s:", name);
    if (!line->put(i, out))
        out->len = start;
    else if (name != NULL)
        buf_put(out, "\r\n", 2);
}

/* The Sentinel port has this section, and none that describes data. */
static const struct info_row sentinel_section = {.title = "Sentinel"};

static bool is_sentinel_port_section(const struct info_row *section)
{
    return strcmp(section->title, "Server") == 0 || strcmp(section->title, "Clients") == 0 ||
           strcmp(section->title, "CPU") == 0;
}

void admin_info_command(struct server *s, const struct bytes *args, uint32_t n_args,
                        struct reply *r)
{
    struct buf text = buf_new(s->mem);
    const char *heading = NULL;
    struct info_values i;

    init_info_values(&i, s, FORMAT_INFO);
    const bool is_sentinel = i.role.port == PORT_SENTINEL;
    for (const struct info_row *row = info_rows; row < info_rows + INFO_ROW_COUNT; row++) {
        if (row->title == NULL) {
            if (heading == NULL || row->metric != NULL) continue;
            put_info_line(row, row->name, &i, &text);
            if (row->old_name != NULL) put_info_line(row, row->old_name, &i, &text);
            continue;
        }
        heading = section_heading(row, args + 1, n_args - 1);
        if (is_sentinel && !is_sentinel_port_section(row)) heading = NULL;
        if (heading == NULL) continue;
        buf_putf(&text, "%s# %s\r\n", text.len > 0 ? "\r\n" : "", heading);
        if (row->collect != NULL) row->collect(&i);
    }
    if (is_sentinel && is_section_requested(&sentinel_section, args + 1, n_args - 1)) {
        buf_putf(&text, "%s# %s\r\n", text.len > 0 ? "\r\n" : "", sentinel_section.title);
        admin_sentinel_append_info(s, &text);
    }
    free_info_values(&i);
    reply_verbatim(r, "txt", buf_bytes(&text));
    buf_free(&text);
}

/* ---- JSON and metrics ---- */

void info_write_json(struct server *s, struct buf *out)
{
    struct buf value = buf_new(s->mem);
    struct info_values i;

    init_info_values(&i, s, FORMAT_JSON);
    buf_put_u8(out, '{');
    for (const struct info_row *row = info_rows; row < info_rows + INFO_ROW_COUNT; row++) {
        if (row->collect != NULL) row->collect(&i);
        value.len = 0;
        if (row->name == NULL || !row->put(&i, &value)) continue;
        json_put_name(out, row->name);
        if (row->type == STAT_TEXT)
            json_put_text(out, buf_bytes(&value));
        else
            buf_put(out, value.at, value.len);
    }
    buf_put_u8(out, '}');
    free_info_values(&i);
    buf_free(&value);
}

/* Converts an integer number of milliseconds to seconds. */
static void ms_to_seconds(struct buf *value)
{
    int64_t ms = 0;

    check(parse_i64(buf_bytes(value), &ms));
    value->len = 0;
    put_decimal(value, 3, (double)ms / 1000);
}

void info_export_metrics(struct server *s, const struct shard_totals *totals, struct prometheus *p)
{
    struct buf value = buf_new(s->mem);
    struct info_values i;

    init_info_values(&i, s, FORMAT_METRICS);
    i.totals = *totals;
    collect_client_stats(&i);
    for (const struct info_row *row = info_rows; row < info_rows + INFO_ROW_COUNT; row++) {
        if (row->metric == NULL) continue;
        const struct info_row *field = row - 1;
        value.len = 0;
        if (!field->put(&i, &value)) continue;
        if (strcmp(field->unit, "ms") == 0) ms_to_seconds(&value);
        prometheus_start_family(p, row->metric, field->type == STAT_COUNTER ? "counter" : "gauge",
                                field->help);
        prometheus_write_sample(p, buf_bytes(&value));
    }
    free_info_values(&i);
    buf_free(&value);
}
