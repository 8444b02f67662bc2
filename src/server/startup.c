/* SPDX-License-Identifier: Apache-2.0 */
/* Starts a server: loads or creates its identity, and recovers its replicas from the
 * store and the write-ahead log. There are four cases:
 *
 *    no identity, no --join   Creates a single-server cluster with a random cluster id.
 *    no identity, --join      Asks a member for an identity, then follows the meta shard.
 *    no identity, --join list Joins, or waits for SERVER INIT (controller/bootstrap.c).
 *    identity                 Recovers the log. --join is only used to find the other
 *                             servers if their addresses changed (peer/address_change.c).
 *
 * The identity is a record in the storage engine, written before anything else:
 *
 *    key "I": u8 format, u64 cluster, u32 server, blob name, u8 state,
 *             u64 cluster id before `sennit recover` (0 if never recovered),
 *             optional blob join address
 *
 * All formats have the same layout. A higher format makes older versions refuse the data
 * directory, because it may contain shards that they cannot read.
 *
 * A member that lost its disk and is started without --join also creates a new cluster.
 * Its old cluster then connects and claims it (lost_disk.c). So a new cluster serves no
 * keys until such a claim would have arrived. */
#include <stdio.h>

#include "admin/scrub.h"
#include "base/file_error.h"
#include "base/glob/glob.h"
#include "base/hash.h"
#include "base/mutation.h"
#include "base/text.h"
#include "context/out_of_space.h"
#include "context/shell_command.h"
#include "controller/bootstrap.h"
#include "meta/record.h"
#include "replication/raft/raft.h"
#include "server/lifecycle.h"
#include "server/server.h"
#include "shard/txn/entry_time.h"
#include "store/corruption.h"
#include "store/salvage/engine_copy.h"
#include "wal/wal_time.h"

enum { FORMAT_INITIAL = 1, FORMAT_SITES = 2, FORMAT_CHECKSUMS = 3, FORMAT_TERM_HISTORY = 4 };

struct identity_job {
    struct kv_job job;
    void *engine;
    uint8_t value[48 + META_NAME_MAX + META_ADDRESS_MAX];
    size_t len;
    /* True if the job also deletes everything in the storage engine except the identity
     * record. */
    bool clears_store;
    /* True if the identity has changed during this job, so that another job must follow. */
    bool is_outdated;
};

static int delete_all_records(const struct kv_ops *ops, struct kv_txn *txn)
{
    uint8_t from[KV_KEY_MAX + 1] = {0};
    struct bytes key, value;
    int error = 0;

    for (size_t len = 1; error == 0 && ops->txn_seek(txn, (struct bytes){from, len}, &key, &value);
         len = key.len + 1) {
        memcpy(from, key.at, key.len);
        from[key.len] = 0;
        error = ops->remove(txn, key);
    }
    return error;
}

static int run_identity_job(struct kv_job *job, struct kv_txn *txn)
{
    struct identity_job *j = (struct identity_job *)(void *)job;
    const int error = j->clears_store ? delete_all_records(job->ops, txn) : 0;
    if (error != 0) return error;
    if (j->value[0] >= FORMAT_CHECKSUMS) job->ops->enable_checksums(j->engine);
    return job->ops->put(txn, BYTES_OF("I"), (struct bytes){j->value, j->len});
}

void identity_save(struct server *s)
{
    if (s->lifecycle->identity_job != NULL) {
        s->lifecycle->identity_job->is_outdated = true;
        return;
    }
    struct buf value = buf_new(s->mem);
    if (s->identity.format == 0) s->identity.format = FORMAT_INITIAL;
    buf_put_u8(&value, s->identity.format);
    buf_put_u64(&value, s->identity.cluster.v);
    buf_put_u32(&value, s->identity.server.v);
    buf_put_blob(&value, bytes_of_str(s->identity.name));
    buf_put_u8(&value, (uint8_t)s->identity.state);
    buf_put_u64(&value, s->identity.previous_cluster.v);
    if (s->identity.rejoin_address[0] != 0 && s->identity.state != IDENTITY_VALID)
        buf_put_blob(&value, bytes_of_str(s->identity.rejoin_address));

    struct identity_job *j = mem_alloc_zeroed(s->mem, sizeof *j);
    check(value.len <= sizeof j->value);
    memcpy(j->value, value.at, value.len);
    j->len = value.len;
    j->engine = s->config.kv.engine;
    j->clears_store = s->identity.state == IDENTITY_MUST_REJOIN;
    buf_free(&value);
    j->job = (struct kv_job){.run = run_identity_job, .writes = true, .ops = s->config.kv.ops};
    s->lifecycle->identity_job = j;
    server_submit_job(s, &j->job);
}

static uint8_t identity_format_for_level(uint32_t level)
{
    if (level >= META_FEATURE_HOLDINGS) return FORMAT_TERM_HISTORY;
    return level >= META_FEATURE_CHECKSUMS ? FORMAT_CHECKSUMS : FORMAT_SITES;
}

void identity_upgrade_format(struct server *s)
{
    if (s->meta.cluster.feature_level < META_FEATURE_MULTI || s->phase != PHASE_RUNNING) return;
    const uint8_t format = identity_format_for_level(s->meta.cluster.feature_level);
    if (s->identity.format >= format || s->lifecycle->identity_job != NULL) return;
    const bool had_checksums = s->identity.format >= FORMAT_CHECKSUMS;
    s->identity.format = format;
    identity_save(s);
    if (format >= FORMAT_CHECKSUMS && !had_checksums) scrub_enable_checksums(s);
}

bool server_identity_allows_downgrade(struct bytes identity)
{
    return identity.len > 0 && identity.at[0] < FORMAT_TERM_HISTORY;
}

static bool identity_load(struct server *s, bool *found)
{
    struct bytes value, name, join = {0};
    uint8_t state;
    *found = s->config.kv.ops->get(s->kv_reader, BYTES_OF("I"), &value);
    if (!*found) return true;
    if (kv_is_corrupt(value)) {
        server_exit(s, 1,
                    "both copies of this server's identity in the store are corrupt; "
                    "start with an empty data directory and replace the server, or restore "
                    "a backup");
        return false;
    }
    struct cursor in = cursor_of(value);
    if (!get_u8(&in, &s->identity.format) || s->identity.format == 0 ||
        s->identity.format > FORMAT_TERM_HISTORY)
        return false;
    if (!get_u64(&in, &s->identity.cluster.v) || !get_u32(&in, &s->identity.server.v) ||
        !get_blob(&in, &name) || name.len > META_NAME_MAX || !get_u8(&in, &state) ||
        state > IDENTITY_MUST_REJOIN || !get_u64(&in, &s->identity.previous_cluster.v))
        return false;
    if (cursor_remaining(&in) > 0 && (!get_blob(&in, &join) || join.len > META_ADDRESS_MAX))
        return false;
    if (join.len > 0) memcpy(s->identity.rejoin_address, join.at, join.len);
    s->identity.state = (enum identity_state)state;
    memcpy(s->identity.name, name.at, name.len);
    s->identity.name[name.len] = 0;
    if (s->identity.format >= FORMAT_CHECKSUMS) {
        s->config.kv.ops->enable_checksums(s->config.kv.engine);
        scrub_enable_checksums(s);
    }
    return true;
}

static void choose_server_name(struct server *s)
{
    const struct bytes configured_name = s->config.name;
    if (configured_name.len > 0 && configured_name.len <= META_NAME_MAX)
        copy_to_str(s->identity.name, sizeof s->identity.name, configured_name);
    else
        snprintf(s->identity.name, sizeof s->identity.name, "s%08x", (unsigned)prng_next(&s->prng));
}

/* ---- the log ---- */

/* Returns whether this version supports the feature level in the stored cluster record. This is
 * checked before the log is read, because the log may contain entries that only a newer version
 * understands. A raised level is stored soon after it takes effect. */
static bool is_feature_level_supported(struct server *s)
{
    const struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    struct meta_cluster cluster;
    struct item item;

    if (gs == NULL || gs->shard == NULL) return true;
    if (!store_find(shard_store(gs->shard), BYTES_OF("c"), &item)) return true;
    return record_cluster_decode(item.value, &cluster) &&
           cluster.feature_level <= s->config.feature_level;
}

/* Implements wal_time_fn. Only the entries of MODE raft and primary record their time. Recovery
 * does not know a shard's mode yet, so it ignores metadata that is not a plausible time. */
static int64_t wal_record_time_ms(void *ctx, const struct wal_record *record)
{
    const struct server *s = ctx;
    const int64_t day_ms = 86400000, oldest_ms = s->wall.ms - 3650 * day_ms;

    if (s->wal_open) return s->wall.ms;
    const int64_t ms = record->tag == RAFT_COMMAND ? entry_time_decode(record->body).time_ms : 0;
    return ms > oldest_ms && ms < s->wall.ms + day_ms ? ms : 0;
}

static void open_wal(struct server *s)
{
    if (!is_feature_level_supported(s)) {
        controller_exit_on_newer_meta(s);
        return;
    }
    const struct server_limits *l = &s->config.limits;
    const struct wal_config config = {
        .cluster = s->identity.cluster,
        .server = s->identity.server,
        .segment_bytes = l->wal_segment_bytes,
        .keep_bytes = l->wal_keep_bytes,
        .batch_bytes_max = 64 << 20,
        .read_bytes_max = 4 << 20,
        .idle_watermark_ns = 50 * NS_PER_MS,
        .sync_every_ns = NS_PER_SEC,
        .mem = s->mem,
        .mutant = s->config.mutant,
    };
    s->wal = wal_new(&config);
    wal_set_time_source(s->wal, wal_record_time_ms, s);
    struct wal_out out;
    wal_open(s->wal, s->config.wal_files, s->config.n_wal_files, &out);
    server_process_wal_output(s, &out);
}

static struct group_state *open_replica(struct server *s, struct group_id group)
{
    struct group_state *gs = server_group_state_ensure(s, group);
    if (gs->shard != NULL) return gs;
    const struct shard_config config = reconcile_shard_config(s, group);
    gs->shard = shard_new(&config, s->now);
    if (shard_applied_index(gs->shard).v == 0) (void)retire_restore_from_tombstone(s, gs);
    return gs;
}

/* Opens every shard that has data in the storage engine. Each such shard has one root
 * record, whose storage key is 'R' followed by the group id as a big-endian u32
 * (store/store.h). */
static void load_shards(struct server *s)
{
    const struct kv_ops *ops = s->config.kv.ops;
    uint8_t from[5] = {'R', 0, 0, 0, 0};
    struct bytes key, value;
    bool more = ops->seek_in(s->kv_reader, (struct bytes){from, sizeof from}, 1, &key, &value);
    struct buf groups = buf_new(s->mem);
    while (more && key.len == 5 && key.at[0] == 'R') {
        const uint32_t group = load_u32be(key.at + 1);
        if ((group & SHARD_GROUP_TEMPORARY) == 0) buf_put_u32(&groups, group);
        more = ops->next(s->kv_reader, &key, &value);
    }
    for (size_t i = 0; i < groups.len; i += 4)
        open_replica(s, (struct group_id){load_u32le(groups.at + i)});
    buf_free(&groups);
}

static void restore_wal_record(struct server *s, const struct wal_record *r)
{
    if (r->kind == WAL_WATERMARK) return;
    if (IS_MUTANT(s->config.mutant, site_rollback_unasked) && r->kind == WAL_BASE &&
        r->index.v == 0)
        return;
    /* A WAL_REMOVE_GROUP record means that the group's earlier log records belong to a replica
     * that was removed from this server, or that a copy follows (wal/wal_carry.h). Discard what was
     * restored from them. */
    if (r->kind == WAL_REMOVE_GROUP) {
        struct group_state *gs = server_group_state_find(s, r->group);
        if (gs == NULL || gs->shard == NULL) return;
        /* If the storage engine still has data for the shard, the shard was assigned to
         * this server again, or was never removed. Reopen the replica in that case. */
        const bool has_stored_data = shard_applied_index(gs->shard).v > 0;
        shard_free(gs->shard);
        gs->shard = NULL;
        if (has_stored_data) open_replica(s, r->group);
        return;
    }
    shard_restore_wal_record(open_replica(s, r->group)->shard, r);
}

/* Logs each shard that is in the store but missing from the write-ahead log. Returns true
 * if there is such a shard and no log file at all. In that case every replica on this
 * server may have lost entries, including replicas that never wrote a checkpoint to the
 * store. */
static bool report_missing_wal(struct server *s)
{
    bool is_wal_missing = false;

    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL || !shard_is_log_missing(gs->shard)) continue;
        server_log(s, LOG_ERROR,
                   "missing files in wal/: the store contains shard %u, but the write-ahead log "
                   "does not; this replica does not vote until other replicas have repaired it",
                   gs->group.v);
        is_wal_missing = is_wal_missing || s->config.n_wal_files == 0;
    }
    return is_wal_missing;
}

/* Returns whether the write-ahead log may have lost records, now or before an earlier start. The
 * saved state of the meta shard's replica shows an earlier loss until that replica is repaired. */
static bool may_have_lost_log(const struct server *s, const struct wal_out *out)
{
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});

    return out->n_corrupt_ranges > 0 || meta == NULL || meta->shard == NULL ||
           raft_persistent_state(shard_raft(meta->shard))->trust == RAFT_TRUST_CORRUPT;
}

static void on_wal_opened(struct server *s, const struct wal_out *out)
{
    s->wal_open = true;
    s->durable = s->checkpoint_lsn = out->durable;
    if (out->has_torn_tail)
        server_log(s, LOG_INFO,
                   "truncated the write-ahead log: the last record was not written whole, which "
                   "is normal after a crash; no acknowledged write is lost unless the disk has "
                   "lost synced data");
    for (uint32_t i = 0; i < out->n_corrupt_ranges; i++)
        corrupt_log_report_range(s, &out->corrupt_ranges[i]);
    const bool is_wal_missing = report_missing_wal(s);
    const bool lost_store = engine_was_replaced(s->config.kv.ops, s->kv_reader);
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL) continue;
        /* The storage engine was replaced, so a replica without a checkpoint may have lost the data
         * that its log builds on. Halt that replica. */
        if (lost_store && store_checkpoint_base(shard_store(gs->shard)).index.v == 0)
            store_halt(shard_store(gs->shard));
        corrupt_log_check_replica(s, gs, out);
        if (is_wal_missing) shard_mark_needs_repair(gs->shard);
        if (s->config.recover != RECOVER_NONE) continue;
        /* A joining replica must not serve while the cluster metadata awaits repair. */
        gs->withheld = !shard_are_sites_ready(gs->shard, &s->identity.server, 1);
        shard_start(gs->shard, s->now);
        if (out->n_corrupt_ranges > 0) shard_save_repair_state(gs->shard, s->wal);
        group_state_mark_dirty(s, gs);
    }
    if (s->config.recover != RECOVER_NONE) {
        recover_begin(s);
        return;
    }
    s->controller->may_have_forgotten_replicas = lost_store && may_have_lost_log(s, out);
    wal_mark_corruption_handled(s->wal);
    reconcile_load_meta(s);
}

void startup_on_wal_output(struct server *s, const struct wal_out *out)
{
    for (uint32_t i = 0; i < out->n_recovered; i++)
        restore_wal_record(s, &out->recovered[i]);
    if (out->open_error != WAL_OPEN_OK) {
        server_exit(s, 1, "cannot open the write-ahead log: %s", out->open_text);
        return;
    }
    if (out->opened) on_wal_opened(s, out);
}

/* ---- creating, joining or reopening a cluster ---- */

static void create_cluster(struct server *s)
{
    s->identity.state = IDENTITY_VALID;
    s->identity.cluster.v = prng_next(&s->prng) | 1;
    s->identity.server.v = 1;
    if (s->config.new_cluster_wait_ns > 0)
        s->serve_keys_at.ns = s->now.ns + s->config.new_cluster_wait_ns;
    /* Startup continues in startup_on_identity_saved() once the identity is saved. */
    identity_save(s);
}

/* Handles a data directory that `sennit recover` has changed, or whose server turned out
 * to be a member of another cluster (lost_disk.c). Returns true if the normal startup
 * must not continue. */
static bool handle_abnormal_identity(struct server *s)
{
    const bool is_recovering = s->config.recover != RECOVER_NONE;
    if (s->identity.state == IDENTITY_VALID) return false;
    if (s->identity.state == IDENTITY_RECOVERING && is_recovering) return false;
    if (s->identity.state == IDENTITY_MUST_REJOIN && is_recovering) {
        server_exit(s, 2, "this directory contains no sennit data");
        return true;
    }
    if (!is_recovering && lost_disk_begin_wipe(s)) return true;
    if (s->identity.state == IDENTITY_CLAIMED) {
        if (!is_recovering) lost_disk_exit_or_restart(s);
        return !is_recovering;
    }
    if (s->identity.state == IDENTITY_RECOVERING || (s->config.n_wal_files > 0 && !is_recovering)) {
        server_exit(s, 1,
                    "a recovery of this data directory was interrupted: run sennit "
                    "recover --data DIR --yes again");
        return true;
    }
    /* An earlier `sennit recover` has done everything except removing the write-ahead log
     * files. Exit successfully, so that the host removes those files. */
    if (is_recovering) {
        server_exit(s, 0, "this server is now a single-server cluster");
        return true;
    }
    load_shards(s);
    s->identity.state = IDENTITY_VALID;
    identity_save(s);
    return true;
}

static void begin_joining_cluster(struct server *s)
{
    if (bytes_equal(s->config.join, s->config.advertise_peer)) {
        server_exit(s, 2,
                    "--join names this server itself: give the peer address of another "
                    "member, or omit --join to start a new cluster");
        return;
    }
    s->phase = PHASE_JOINING;
    bootstrap_wait_for_cluster(s);
}

void startup_begin(struct server *s)
{
    s->kv_reader = s->config.kv.ops->reader_open(s->config.kv.engine);
    bool has_identity;
    if (!identity_load(s, &has_identity)) {
        server_exit(s, 1,
                    "the data directory was written by a newer version of sennit; start "
                    "that version");
        return;
    }
    if (!has_identity && s->config.n_wal_files > 0) {
        server_exit(s, 1,
                    "the data directory has a write-ahead log but no identity, so files are "
                    "missing; restore the whole directory, or start with an empty directory");
        return;
    }
    if (has_identity) {
        const struct bytes configured_name = s->config.name;
        if (configured_name.len > 0 &&
            !bytes_equal(configured_name, bytes_of_str(s->identity.name))) {
            server_exit(s, 2,
                        "this data directory belongs to server '%s', not to '%.*s'; omit "
                        "--name or give another --data",
                        s->identity.name, BYTES_ARGS(configured_name));
            return;
        }
        if (handle_abnormal_identity(s)) return;
        load_shards(s);
        open_wal(s);
        return;
    }
    if (s->config.recover != RECOVER_NONE) {
        server_exit(s, 2, "this directory contains no sennit data");
        return;
    }
    choose_server_name(s);
    if (s->config.join.len == 0)
        create_cluster(s);
    else
        begin_joining_cluster(s);
}

void startup_on_iteration(struct server *s)
{
    if (bootstrap_on_iteration(s)) {
        server_log(s, LOG_INFO, "creating the cluster: all servers in --join are without data");
        create_cluster(s);
    }
    if (s->phase == PHASE_JOINING && s->lifecycle->identity_job == NULL &&
        s->identity.server.v == 0)
        peers_join_on_iteration(s);
    if (s->phase == PHASE_JOINING && s->lifecycle->identity_job == NULL &&
        s->lifecycle->identity_retry_at.ns != 0 && s->now.ns >= s->lifecycle->identity_retry_at.ns)
        identity_save(s);
}

/* Handles a refused join request. A reason that starts with "ERR " is permanent and ends
 * the process. Other reasons, such as a missing leader or a required operator command,
 * are logged once while the server retries. */
static void on_join_refused(struct server *s, struct bytes reason)
{
    const uint64_t hash = hash64(reason);

    if (s->config.limits.max_feature_level < s->config.feature_level &&
        glob_match(BYTES_OF("ERR * supports feature level *"), reason)) {
        server_exit(s, 1,
                    "the cluster refused this server: max-feature-level is %u, but the cluster has "
                    "a higher feature level, so a downgrade is not possible; remove the setting",
                    s->config.limits.max_feature_level);
        return;
    }
    if (reason.len > 4 && memcmp(reason.at, "ERR ", 4) == 0) {
        server_exit(s, 1, "the cluster refused this server: %.*s", (int)reason.len - 4,
                    (const char *)reason.at + 4);
        return;
    }
    bootstrap_on_join_refused(s, reason);
    if (hash == s->lifecycle->join_refusal_hash) return;
    s->lifecycle->join_refusal_hash = hash;
    server_log(s, LOG_WARNING, "not joined yet, retrying every second: %.*s", BYTES_ARGS(reason));
    if (glob_match(BYTES_OF("*sennit cluster *"), reason)) shell_log_tls_options(s);
}

void startup_on_join_reply(struct server *s, const struct join_reply *reply)
{
    if (s->phase != PHASE_JOINING || s->identity.server.v != 0) return;
    if (!reply->ok) {
        on_join_refused(s, reply->text);
        return;
    }
    s->identity.cluster = reply->cluster;
    s->identity.server = reply->server;
    s->identity.state = IDENTITY_VALID;
    server_log(s, LOG_INFO, "joined the cluster as server '%s' (id %u)", s->identity.name,
               reply->server.v);
    identity_save(s);
}

bool identity_is_save_job(const struct server *s, const struct kv_job *job)
{
    return s->lifecycle->identity_job != NULL && &s->lifecycle->identity_job->job == job;
}

void startup_on_identity_saved(struct server *s, int error)
{
    const bool is_outdated = s->lifecycle->identity_job->is_outdated;

    mem_free(s->mem, s->lifecycle->identity_job, sizeof *s->lifecycle->identity_job);
    s->lifecycle->identity_job = NULL;
    if (is_outdated && error == 0) {
        identity_save(s);
        return;
    }
    if (s->phase >= PHASE_RUNNING && s->identity.state == IDENTITY_VALID &&
        /* Startup has already finished, so this job only rewrote the identity record in a
         * newer format (identity_upgrade_format()). A transient error of that job is not
         * fatal. */
        (error == 0 || file_error_is_transient(error))) {
        if (error != 0) s->identity.format = FORMAT_INITIAL;
        return;
    }
    /* The cluster already counts on a server that has joined, so that server must keep its id. */
    if (s->phase == PHASE_JOINING && s->identity.state == IDENTITY_VALID &&
        s->identity.server.v != 0 && error != 0 && file_error_is_transient(error)) {
        if (s->lifecycle->identity_retry_at.ns == 0)
            server_log(s, LOG_ERROR, "cannot save this server's identity: %s; %s; retrying",
                       file_error_text(error), file_error_remedy(error));
        s->lifecycle->identity_retry_at.ns = s->now.ns + NS_PER_SEC;
        return;
    }
    s->lifecycle->identity_retry_at.ns = 0;
    if (error != 0) {
        char path[OUT_OF_SPACE_PATH_MAX];
        server_exit(s, 1, "this server's identity can't be written to %s: %s; %s",
                    out_of_space_format_path(s, "store", path, sizeof path), file_error_text(error),
                    file_error_remedy(error));
        return;
    }
    if (s->identity.state == IDENTITY_CLAIMED) {
        lost_disk_exit_or_restart(s);
        return;
    }
    s->config.kv.ops->reader_renew(s->config.kv.engine, s->kv_reader);
    if (s->identity.state == IDENTITY_MUST_REJOIN) {
        lost_disk_use_rejoin_address(s);
        begin_joining_cluster(s);
        return;
    }
    if (s->lifecycle->is_recovering) {
        recover_on_identity_saved(s);
        return;
    }
    if (s->phase == PHASE_JOINING) s->phase = PHASE_OPENING;
    open_wal(s);
}

void startup_free(struct server *s)
{
    if (s->wal != NULL) wal_free(s->wal);
    if (s->lifecycle->identity_job != NULL)
        mem_free(s->mem, s->lifecycle->identity_job, sizeof *s->lifecycle->identity_job);
    if (s->kv_reader != NULL) s->config.kv.ops->reader_close(s->config.kv.engine, s->kv_reader);
}
