/* SPDX-License-Identifier: Apache-2.0 */
/* Collects this server's statistics for /api/status as status records
 * (wire/status_record.h). The server that writes the document uses the same records for
 * itself as it receives from the others. */
#include <string.h>

#include "admin/health/availability.h"
#include "admin/info.h"
#include "admin/status/status_state.h"
#include "context/keyspace_stats.h"
#include "route/slowlog.h"
#include "shard/multi/conflict_log.h"

enum {
    KEYSPACE_RECORDS_MAX = 2048,
    /* The shown part of a key or an error, and the shown arguments of a slow command. */
    SHOWN_BYTES_MAX = 160,
    SHOWN_WORDS_MAX = 8,
};
static_assert((int)STATUS_BUCKETS == (int)HISTOGRAM_BUCKETS, "the wire format is fixed");

/* Appends the keyspaces with nonzero statistics. Returns the id of the first keyspace that
 * did not fit, or UINT32_MAX. */
static uint32_t put_keyspace_stats(struct server *s, struct buf *out)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i <= s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = i == 0 ? NULL : s->meta.keyspaces[i - 1];
        const uint32_t id = k == NULL ? 0 : k->id;
        if (n == KEYSPACE_RECORDS_MAX) return id;
        const struct keyspace_stats *stats = keyspace_stats_of(s, id);
        struct status_record r = {
            .kind = STATUS_RECORD_KEYSPACE,
            .as.keyspace = {.id = id,
                            .lag_ms = availability_assess_keyspace(s, k).replica_lag_ms,
                            .errors = keyspace_stats_total_errors(stats),
                            .conflicts = keyspace_stats_total_conflicts(stats)}};
        memcpy(r.as.keyspace.reads, stats->reads.buckets, sizeof r.as.keyspace.reads);
        memcpy(r.as.keyspace.writes, stats->writes.buckets, sizeof r.as.keyspace.writes);
        const struct status_keyspace zero = {.id = id};
        if (memcmp(&r.as.keyspace, &zero, sizeof zero) == 0) continue;
        status_record_put(out, &r);
        n++;
    }
    return UINT32_MAX;
}

/* ---- slow commands ---- */

/* Appends the first arguments of a slow log entry. */
static void put_leading_arguments(struct bytes words, struct buf *out)
{
    struct cursor in = cursor_of(words);
    struct bytes word;

    for (uint32_t n = 0; get_blob(&in, &word); n++) {
        buf_put_blob(out, n < SHOWN_WORDS_MAX ? word : BYTES_OF("..."));
        if (n == SHOWN_WORDS_MAX) return;
    }
}

static void put_slow_commands(struct server *s, struct buf *out)
{
    struct buf words = buf_new(s->mem);
    struct slowlog_entry_view entry;

    for (uint32_t i = 0; i < STATUS_RECENT_MAX && slowlog_get_entry(s, i, &entry); i++) {
        words.len = 0;
        put_leading_arguments(private_values_for(entry.command, VIEWER_CLUSTER), &words);
        status_record_put(out,
                          &(struct status_record){.kind = STATUS_RECORD_SLOW_COMMAND,
                                                  .as.slow = {.time_ms = (uint64_t)entry.time.ms,
                                                              .duration_us = entry.duration_us,
                                                              .args = {buf_bytes(&words)}}});
    }
    buf_free(&words);
}

/* ---- conflicts ---- */

struct recent_conflict {
    struct group_id group;
    struct shard_conflict conflict;
};

/* Inserts a conflict into `all`, which holds the newest `*n` conflicts, newest first.
 * Returns false if the conflict is too old for the list. */
static bool insert_conflict(struct recent_conflict *all, uint32_t *n,
                            const struct recent_conflict *c)
{
    if (*n == STATUS_RECENT_MAX && all[*n - 1].conflict.time.ms >= c->conflict.time.ms)
        return false;
    uint32_t at = *n < STATUS_RECENT_MAX ? (*n)++ : *n - 1;
    for (; at > 0 && all[at - 1].conflict.time.ms < c->conflict.time.ms; at--)
        all[at] = all[at - 1];
    all[at] = *c;
    return true;
}

static void put_truncated_text(struct buf *out, struct bytes text)
{
    buf_put(out, text.at, text.len < SHOWN_BYTES_MAX ? text.len : SHOWN_BYTES_MAX);
    if (text.len > SHOWN_BYTES_MAX) buf_putf(out, "...");
}

static void put_conflict_resolution(const struct server *s, const struct shard_conflict *c,
                                    struct buf *out)
{
    const struct bytes error = private_values_for(c->error, VIEWER_CLUSTER);

    if (error.len > 0) {
        buf_putf(out, MERGE_FAILURE_PREFIX);
        put_truncated_text(out, error);
    } else if (c->policy == CONFLICT_SIBLINGS) {
        buf_putf(out, "the values are kept as siblings");
    } else if (c->policy == CONFLICT_MERGE) {
        buf_putf(out, "the merge script combines the values");
    } else {
        buf_putf(out, "the write on %s was kept (CONFLICT %s)",
                 meta_server_name(&s->meta, c->winner), policy_conflict_name(c->policy));
    }
}

static void put_conflicts(struct server *s, struct buf *out)
{
    struct recent_conflict all[STATUS_RECENT_MAX];
    struct buf key = buf_new(s->mem), resolution = buf_new(s->mem);
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        if (!meta_shard_has_capability(&s->meta, s->meta.shards[i], CAPABILITY_MERGES_WRITES))
            continue;
        struct recent_conflict c = {.group = s->meta.shards[i]->group};
        const struct shard *replica = server_find_replica(s, c.group);
        for (uint32_t k = 0; replica != NULL && shard_conflict_at(replica, k, &c.conflict); k++)
            if (!insert_conflict(all, &n, &c)) break;
    }
    for (uint32_t i = 0; i < n; i++) {
        const struct meta_shard *shard = meta_shard(&s->meta, all[i].group);
        if (shard == NULL) continue;
        key.len = resolution.len = 0;
        put_truncated_text(&key, private_names_for(all[i].conflict.key, VIEWER_CLUSTER));
        put_conflict_resolution(s, &all[i].conflict, &resolution);
        status_record_put(out, &(struct status_record){
                                   .kind = STATUS_RECORD_CONFLICT,
                                   .as.conflict = {.time_ms = (uint64_t)all[i].conflict.time.ms,
                                                   .keyspace = shard->keyspace,
                                                   .key = {buf_bytes(&key)},
                                                   .resolution = {buf_bytes(&resolution)}}});
    }
    buf_free(&key);
    buf_free(&resolution);
}

void status_encode_server_stats(struct server *s, struct buf *out)
{
    struct buf info = buf_new(s->mem), keyspaces = buf_new(s->mem);
    struct status_record r = {.kind = STATUS_RECORD_SERVER};

    info_write_json(s, &info);
    r.as.server.keyspaces_end = status_is_cluster_member(s) ? put_keyspace_stats(s, &keyspaces) : 0;
    r.as.server.version = bytes_of_str(s->config.version);
    r.as.server.info = buf_bytes(&info);
    memcpy(r.as.server.wal_sync, s->stats.wal_sync.buckets, sizeof r.as.server.wal_sync);
    status_record_put(out, &r);
    buf_put(out, keyspaces.at, keyspaces.len);
    put_slow_commands(s, out);
    put_conflicts(s, out);
    buf_free(&info);
    buf_free(&keyspaces);
}
