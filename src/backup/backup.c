/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit backup`, which downloads each shard from its leader (BACKUP BEGIN,
 * BACKUP NEXT), validates the stream and writes it to the backup directory.
 *
 * Shards that can share a transaction are backed up as one set. Their snapshots are all
 * taken before the first is read (see snapshot_set.h), so losing any of their leaders restarts
 * the whole set. MODE multi and MODE paxos shards are backed up one at a time, and a
 * failure restarts only that shard.
 *
 * The whole backup starts again if a keyspace is created or dropped, because keys may then
 * be in a shard that the backup does not know. A resharding restarts the backup only if it
 * replaces a shard whose snapshot has not been taken yet. */
#include "backup/backup.h"

#include <stdio.h>
#include <string.h>

#include "backup/backup_dir.h"
#include "backup/metadata.h"
#include "backup/snapshot_set.h"
#include "base/hex.h"
#include "base/text.h"
#include "host/os/clock.h"
#include "host/os/memory.h"
#include "libclient/output/json_print.h"
#include "libclient/output/progress.h"
#include "libclient/report.h"
#include "mirror/feed/completeness_text.h"

enum {
    /* The backup stops retrying and fails after this long without receiving any data. */
    RETRY_TIMEOUT_MS = 20000,
    RETRY_PAUSE_MS = 300,
    ATTEMPTS_MAX = 5,   /* The limit for restarts after the keyspaces or shards have changed. */
    PIPELINE_DEPTH = 2, /* Number of BACKUP NEXT requests in flight. */
    COMPRESSION_FEATURE_LEVEL = 5,
};

struct backup_run {
    const struct backup_options *opts;
    struct mem mem;
    struct cluster_link link;
    struct cluster_link *download_link;
    /* The mutually consistent snapshots of the shards that are being backed up together,
     * or NULL for a shard that is backed up alone. */
    struct snapshot_set *snapshots;
    struct backup_dir dir;
    struct manifest layout;   /* The cluster's keyspaces and shards when the backup started. */
    struct manifest manifest; /* The manifest of this backup. */
    const struct manifest_shard *current; /* The shard of the last download, or NULL. */
    struct progress_line progress;
    struct completeness shard_writes; /* Of the last download, if it has an exception. */
    uint32_t n_isolated;              /* The isolated replicas that this shard has passed over. */
    bool is_outdated;                 /* The attempt has failed because `layout` has changed. */
};

/* ---- printing the result ---- */

static void print_result_json(const struct backup_run *r)
{
    const struct manifest *m = &r->manifest;
    const struct manifest_shard sum = manifest_sum_shards(m);
    struct buf doc = json_begin_object();
    char cluster[17], exception[EXCEPTION_TEXT_SIZE];

    snprintf(cluster, sizeof cluster, "%016llx", (unsigned long long)m->cluster.v);
    json_add_str(&doc, "cluster", cluster);
    json_add_int(&doc, "time", m->time_ms);
    if (completeness_has_exception(&m->completeness))
        json_add_str(&doc, "exception", describe_exception(&m->completeness, exception));
    json_open(&doc, "keyspaces", '[');
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        json_add_str(&doc, NULL, m->keyspaces[i].name);
    json_close(&doc, ']');
    json_open(&doc, "shards", '[');
    for (uint32_t i = 0; i < m->n_shards; i++) {
        const struct manifest_shard *s = &m->shards[i];
        json_open(&doc, NULL, '{');
        json_add_uint(&doc, "shard", s->shard);
        json_add_str(&doc, "keyspace", m->keyspaces[s->keyspace].name);
        json_add_uint(&doc, "epoch", term_epoch(s->term));
        json_add_uint(&doc, "term", term_number(s->term));
        json_add_uint(&doc, "index", s->index.v);
        json_add_uint(&doc, "keys", s->n_keys);
        json_add_uint(&doc, "bytes", s->value_bytes);
        json_close(&doc, '}');
    }
    json_close(&doc, ']');
    json_add_uint(&doc, "keys", sum.n_keys);
    json_add_uint(&doc, "bytes", sum.value_bytes);
    json_add_bool(&doc, "has_users", m->users.len > 0);
    json_add_fixed(&doc, "seconds", 3, progress_elapsed_seconds(&r->progress));
    json_print_object(&doc);
}

static void print_summary(const struct backup_run *r, const char *what)
{
    const struct manifest *m = &r->manifest;
    const struct manifest_shard sum = manifest_sum_shards(m);
    char size[UNIT_TEXT_MAX];

    printf("%s: %u keyspaces, %u shards, %llu keys with %s of values, in %.1f s\n", what,
           m->n_keyspaces, m->n_shards, (unsigned long long)sum.n_keys,
           format_human_size(sum.value_bytes, size), progress_elapsed_seconds(&r->progress));
}

static int print_result(struct backup_run *r, const char *what)
{
    progress_hide();
    warn_about_backup_exception(&r->manifest.completeness);
    if (r->opts->json)
        print_result_json(r);
    else
        print_summary(r, what);
    return 0;
}

/* ---- --verify ---- */

static int verify_backup(struct backup_run *r)
{
    uint32_t n_corrupt = 0;

    if (!backup_dir_read_manifest(&r->dir, &r->manifest)) return print_problem("%s", r->dir.error);
    r->progress = progress_begin("verified", 0, manifest_sum_shards(&r->manifest).file_bytes);
    for (uint32_t i = 0; i < r->manifest.n_shards; i++) {
        if (shard_file_verify(&r->dir, &r->manifest.shards[i], &r->progress)) continue;
        print_problem("%s", r->dir.error);
        n_corrupt++;
    }
    if (n_corrupt == 0) return print_result(r, "verified");
    return print_problem("%u of %u files in %s failed verification", n_corrupt,
                         r->manifest.n_shards, r->opts->dir);
}

/* ---- changes of the layout ---- */

/* Sets r->is_outdated if the server on `l` lists other keyspaces than those with which the
 * backup started. Returns false if the server has not replied. */
static bool detect_keyspace_changes(struct backup_run *r, struct cluster_link *l)
{
    const struct resp_value *names = link_call_checked(l, COMMAND_WORDS("KEYSPACE", "LIST"));

    if (names == NULL) return false;
    r->is_outdated = names->n != r->layout.n_keyspaces;
    FOR_ELEMENTS (element, names)
        r->is_outdated |= manifest_find_keyspace(&r->layout, value_text(element)) ==
                          r->layout.n_keyspaces;
    return true;
}

/* Sets r->is_outdated if the cluster has other shards than when the backup started. Leaves
 * r->link.error unchanged. */
static void detect_shard_changes(struct backup_run *r)
{
    char error[sizeof r->link.error];
    struct manifest after;

    memcpy(error, r->link.error, sizeof error);
    if ((r->link.is_open || link_reconnect(&r->link)) &&
        link_fetch_layout(&r->link, &r->mem, &after)) {
        r->is_outdated = after.n_shards != r->layout.n_shards;
        for (uint32_t i = 0; !r->is_outdated && i < after.n_shards; i++)
            r->is_outdated = after.shards[i].shard != r->layout.shards[i].shard;
        manifest_free(&after);
    }
    memcpy(r->link.error, error, sizeof error);
}

/* ---- downloading one shard ---- */

enum step_result {
    STEP_DONE = 1,
    STEP_RETRY, /* A temporary failure; the link's `error` has the reason. */
    STEP_FAILED /* A permanent failure, which was already printed. */
};

static enum step_result fail_permanently(const char *text)
{
    print_problem("%s", text);
    return STEP_FAILED;
}

static enum step_result fail_temporarily(struct backup_run *r, struct bytes why)
{
    link_fail(r->download_link, "%.*s", BYTES_ARGS(why));
    return STEP_RETRY;
}

/* Parses the reply to BACKUP BEGIN, which gives the snapshot's log position, time and
 * cluster id. Fails if the cluster id differs from that of earlier shards. */
static enum step_result parse_begin_reply(struct backup_run *r, const struct resp_value *map,
                                          struct manifest_shard *s)
{
    const struct bytes version = row_get_text(map, "version");
    const int64_t term = row_get_integer(map, "term"), index = row_get_integer(map, "index");
    uint64_t cluster;

    s->time_ms = row_get_integer(map, "time");
    if (term < 0 || index < 0 || s->time_ms < 0 ||
        !hex_parse_number(row_get_text(map, "cluster"), 16, &cluster) || version.len == 0 ||
        version.len > MANIFEST_VERSION_MAX)
        return fail_permanently(
            "unexpected reply to BACKUP; the server may run an incompatible version");
    if (row_get_integer(map, "isolated") > 0 && ++r->n_isolated < r->link.n_servers)
        return fail_temporarily(r, BYTES_OF("the replica cannot reach most of the other replicas"));
    if (!completeness_parse(row_get_text(map, "complete"), &r->shard_writes))
        r->shard_writes = (struct completeness){0};
    s->term.v = (uint64_t)term;
    s->index.v = (uint64_t)index;
    if (r->manifest.cluster.v == 0) {
        r->manifest.cluster.v = cluster;
        r->manifest.time_ms = s->time_ms;
        memcpy(r->manifest.version, version.at, version.len);
    }
    if (cluster != r->manifest.cluster.v)
        return fail_permanently("a server's address now belongs to a different cluster");
    return STEP_DONE;
}

/* Sends BACKUP BEGIN for shard `s`, following MOVED redirects to the shard's leader. */
static enum step_result begin_shard_download(struct backup_run *r, struct manifest_shard *s)
{
    enum { REDIRECTS_MAX = 4 };
    char number[16];

    snprintf(number, sizeof number, "%u", s->shard);
    for (int n_redirects = 0; n_redirects < REDIRECTS_MAX; n_redirects++) {
        const struct resp_value *reply = link_call(r->download_link,
                                                   COMMAND_WORDS("BACKUP", "BEGIN", number));
        if (reply == NULL) return STEP_RETRY;
        if (reply->kind != VALUE_ERROR) return parse_begin_reply(r, reply, s);
        if (is_transient_or_full_error(reply) || has_error_code(reply, "ERR no such shard;"))
            return fail_temporarily(r, reply->text);
        if (has_error_code(reply, "NOAUTH"))
            return fail_permanently("a shard's leader requires a password (NOAUTH); pass the "
                                    "password with --password-file FILE");
        if (!has_error_code(reply, "MOVED")) {
            fail_temporarily(r, reply->text);
            return fail_permanently(r->download_link->error);
        }
        const uint8_t *space = memrchr(reply->text.at, ' ', reply->text.len);
        const struct bytes text = reply->text;
        const size_t address_offset = (size_t)(space - text.at) + 1;
        if (!link_connect_by_address(r->download_link, (struct bytes){text.at + address_offset,
                                                                      text.len - address_offset}))
            return STEP_RETRY;
    }
    return fail_temporarily(r, BYTES_OF("the servers disagree about the leader"));
}

/* The progress of one shard's download. */
struct shard_download {
    struct manifest_shard *shard;
    struct object_writer *file;
    struct backup_reader reader;
    struct buf in; /* Received bytes that do not form a complete record yet. */
};

/* Returns whether `piece` validly continues the shard's backup stream. Checking before
 * writing keeps corrupt data from a faulty server out of the backup. */
static bool validate_received_piece(struct backup_run *r, struct shard_download *download,
                                    struct bytes piece)
{
    size_t at = 0, used;
    uint64_t keys = download->reader.n_keys;

    buf_put(&download->in, piece.at, piece.len);
    for (;;) {
        struct backup_record record;
        const struct bytes rest = {download->in.at + at, download->in.len - at};
        const enum backup_result result = backup_read_record(&download->reader, rest, &record,
                                                             &used);
        if (result == BACKUP_INCOMPLETE || (result == BACKUP_DONE && rest.len == 0)) break;
        if (result != BACKUP_OK) return false;
        if (record.kind == BACKUP_HEAD && (record.origin.group.v != download->shard->shard ||
                                           record.origin.term.v != download->shard->term.v ||
                                           record.origin.index.v != download->shard->index.v))
            return false;
        at += used;
    }
    buf_remove_prefix(&download->in, at);
    progress_add(&r->progress, download->reader.n_keys - keys, piece.len);
    download->shard->file_bytes += piece.len;
    return true;
}

static enum step_result receive_shard_data(struct backup_run *r, struct shard_download *download)
{
    const struct bytes next = BYTES_OF("*2\r\n$6\r\nBACKUP\r\n$4\r\nNEXT\r\n");

    for (int i = 0; i < PIPELINE_DEPTH; i++)
        if (!link_send(r->download_link, next)) return STEP_RETRY;
    for (;;) {
        const struct resp_value *reply = link_receive(r->download_link);

        if (reply == NULL) return STEP_RETRY;
        if (reply->kind == VALUE_ERROR) return fail_temporarily(r, reply->text);
        if (reply->kind == VALUE_NULL) break;
        if (!validate_received_piece(r, download, reply->text))
            return fail_permanently("the server sent corrupt backup data; please report this bug");
        if (!shard_file_write(&r->dir, download->file, reply->text))
            return fail_permanently(r->dir.error);
        if (!link_send(r->download_link, next)) return STEP_RETRY;
        if (r->snapshots != NULL) snapshot_set_keep_alive(r->snapshots, r->download_link);
    }
    /* Up to PIPELINE_DEPTH BACKUP NEXT requests were pipelined, so some requested data past the end
     * of the shard. Read and discard their error replies. */
    for (int i = 1; i < PIPELINE_DEPTH; i++)
        if (link_receive(r->download_link) == NULL) return STEP_RETRY;
    if (!download->reader.has_trailer)
        return fail_permanently("the server sent incomplete backup data; please report this bug");
    download->shard->n_keys = download->reader.n_keys;
    download->shard->value_bytes = download->reader.bytes;
    download->shard->checksum = download->reader.prev_checksum;
    return STEP_DONE;
}

static void add_shard_exception(struct backup_run *r)
{
    struct completeness *all = &r->manifest.completeness;

    if (!completeness_has_exception(&r->shard_writes)) return;
    if (all->time_ms == 0) all->time_ms = r->shard_writes.time_ms;
    completeness_merge(all, &r->shard_writes);
}

static enum step_result try_download_shard(struct backup_run *r, struct manifest_shard *shard)
{
    struct shard_download download = {.shard = shard, .in = buf_new(&r->mem)};

    shard->file_bytes = 0;
    if (!r->download_link->is_open &&
        (r->download_link != &r->link || !link_reconnect(r->download_link)))
        return STEP_RETRY;
    enum step_result step = begin_shard_download(r, shard);
    if (step != STEP_DONE) return step;
    /* Check for new keyspaces at the shard's leader, which may know of one before the server that
     * listed the shards does. The snapshot of `default` omits the keys that a new keyspace has
     * adopted. */
    if (strcmp(r->manifest.keyspaces[shard->keyspace].name, "default") == 0 &&
        (!detect_keyspace_changes(r, r->download_link) || r->is_outdated))
        return STEP_RETRY;
    download.file = shard_file_create(&r->dir, shard->shard);
    if (download.file == NULL) return fail_permanently(r->dir.error);
    step = receive_shard_data(r, &download);
    if (!shard_file_close(&r->dir, download.file, step == STEP_DONE) && step == STEP_DONE)
        step = fail_permanently(r->dir.error);
    buf_free(&download.in);
    if (step == STEP_DONE) add_shard_exception(r);
    /* Close the connection before a retry, because pipelined replies may still arrive. */
    if (step == STEP_RETRY) link_close(r->download_link);
    return step;
}

/* ---- sets of shards that share transactions ---- */

struct shard_set {
    struct manifest_shard **shards;
    uint32_t n;
};

/* Downloads the shards from the snapshots `h`, or each from its own snapshot if `h` is NULL. */
static enum step_result download_shards(struct backup_run *r, struct snapshot_set *h,
                                        const struct shard_set *set)
{
    enum step_result step = STEP_DONE;

    r->snapshots = h;
    for (uint32_t i = 0; i < set->n && step == STEP_DONE; i++) {
        if (h != NULL) r->download_link = snapshot_set_shard_link(h, i);
        r->current = set->shards[i];
        step = try_download_shard(r, set->shards[i]);
        if (step == STEP_RETRY) link_fail(&r->link, "%s", r->download_link->error);
    }
    r->download_link = &r->link;
    r->snapshots = NULL;
    return step;
}

static enum step_result try_download_shard_set(struct backup_run *r, const struct shard_set *set)
{
    struct snapshot_set h;
    enum step_result step = STEP_RETRY;

    if (set->n == 1) return download_shards(r, NULL, set);
    switch (snapshot_set_create(&h, &r->mem, &r->link, set->shards, set->n)) {
    case SNAPSHOT_SET_CREATED: step = download_shards(r, &h, set); break;
    case SNAPSHOT_SET_UNSUPPORTED: step = download_shards(r, NULL, set); break;
    case SNAPSHOT_SET_FAILED: snprintf(r->link.error, sizeof r->link.error, "%s", h.error);
    }
    snapshot_set_free(&h);
    return step;
}

/* Backs up a set of shards, retrying after temporary failures. Returns false after a
 * permanent failure, after RETRY_TIMEOUT_MS without any data, or with r->is_outdated. */
static bool download_shard_set_with_retries(struct backup_run *r, const struct shard_set *set)
{
    const struct progress_line before = r->progress;
    const struct manifest_shard *first = set->shards[0];
    struct retry retry = retry_begin(RETRY_TIMEOUT_MS, RETRY_PAUSE_MS);

    r->current = NULL;
    r->n_isolated = 0;
    for (;;) {
        const enum step_result step = try_download_shard_set(r, set);
        if (step != STEP_RETRY) return step == STEP_DONE;
        if (strstr(r->link.error, "CORRUPT ") != NULL) break;
        if (!r->is_outdated) detect_shard_changes(r);
        if (r->is_outdated) return false;
        if (r->progress.bytes > before.bytes) {
            if (set->n == 1)
                print_note("restarting the backup of shard %u: %s", first->shard, r->link.error);
            else
                print_note("restarting the backup of all %u shards: %s", set->n, r->link.error);
            retry = retry_begin(RETRY_TIMEOUT_MS, RETRY_PAUSE_MS);
        }
        r->progress.keys = before.keys;
        r->progress.bytes = before.bytes;
        if (strstr(r->link.error, "NOPERM ") != NULL || !retry_wait(&retry)) break;
        /* Retry through the next server, which may have newer information about the
         * leader. */
        if (r->link.is_open) link_avoid_server(&r->link);
    }
    if (r->current == NULL)
        print_problem("cannot take snapshots of the shards: %s", r->link.error);
    else
        print_problem("cannot back up shard %u of keyspace %s: %s", r->current->shard,
                      r->manifest.keyspaces[r->current->keyspace].name, r->link.error);
    return false;
}

/* ---- the whole backup ---- */

/* Returns whether a policy has MODE multi or MODE paxos. */
static bool is_leaderless_mode(const char *policy)
{
    const struct bytes mode = manifest_policy_option(policy, "MODE");

    return bytes_equal_str(mode, "multi") || bytes_equal_str(mode, "paxos");
}

/* Returns whether shard `s` is backed up on its own, without a snapshot that is
 * consistent with other shards. That is enough for MODE multi and MODE paxos, which have
 * no cross-shard transactions. */
static bool is_backed_up_separately(const struct backup_run *r, const struct manifest_shard *s)
{
    return is_leaderless_mode(r->manifest.keyspaces[s->keyspace].policy);
}

/* Copies the requested keyspaces and their shards from the cluster's layout to the
 * manifest. Returns false if a requested keyspace does not exist. */
static bool select_keyspaces(struct backup_run *r)
{
    const struct manifest *layout = &r->layout;

    for (int i = 0; i < r->opts->keyspaces.n; i++)
        if (manifest_find_keyspace(layout, bytes_of_str(r->opts->keyspaces.items[i])) ==
            layout->n_keyspaces)
            return print_failure("there is no keyspace '%s'; `sennit keyspace list` shows the "
                                 "existing keyspaces",
                                 r->opts->keyspaces.items[i]);
    for (uint32_t k = 0; k < layout->n_keyspaces; k++) {
        if (!arg_list_selects(&r->opts->keyspaces, bytes_of_str(layout->keyspaces[k].name)))
            continue;
        if (r->opts->is_base && !is_leaderless_mode(layout->keyspaces[k].policy)) continue;
        const uint32_t at = r->manifest.n_keyspaces;
        manifest_add_keyspace(&r->manifest, bytes_of_str(layout->keyspaces[k].name),
                              bytes_of_str(layout->keyspaces[k].policy));
        for (uint32_t i = 0; i < layout->n_shards; i++) {
            if (layout->shards[i].keyspace != k) continue;
            struct manifest_shard *s = manifest_add_shard(&r->manifest);
            *s = layout->shards[i];
            s->keyspace = at;
            r->progress.total_keys += s->n_keys;
        }
    }
    return true;
}

static bool download_all_shards(struct backup_run *r)
{
    const uint32_t n = r->manifest.n_shards;
    struct manifest_shard **shards = mem_alloc(&r->mem, n * sizeof *shards);
    struct shard_set consistent_set = {shards, 0};
    bool ok = true;

    for (uint32_t i = 0; i < n; i++)
        if (!is_backed_up_separately(r, &r->manifest.shards[i]))
            shards[consistent_set.n++] = &r->manifest.shards[i];
    if (consistent_set.n > 0) ok = download_shard_set_with_retries(r, &consistent_set);
    for (uint32_t i = 0; i < n && ok; i++) {
        shards[0] = &r->manifest.shards[i];
        if (is_backed_up_separately(r, shards[0]))
            ok = download_shard_set_with_retries(r, &(struct shard_set){shards, 1});
    }
    mem_free(&r->mem, shards, n * sizeof *shards);
    return ok;
}

/* Adds the users to the backup. A backup job that may not read password hashes still gets
 * a backup of the data. */
static bool back_up_users(struct backup_run *r)
{
    bool is_denied;

    if (r->opts->keyspaces.n > 0 || r->opts->without_users) return true;
    if (!metadata_dump_users(&r->link, &r->manifest.users, &is_denied))
        return print_failure("cannot back up the users: %s", r->link.error);
    if (is_denied)
        print_problem("warning: the backup has no users, because this user may not run ACL DUMP; "
                      "grant +acl|dump, or pass --no-users");
    return true;
}

/* The previous release cannot read a manifest with an exception. */
static bool write_manifest(struct backup_run *r)
{
    const struct completeness completeness = r->manifest.completeness;

    if (completeness_has_exception(&completeness) &&
        link_fetch_feature_level(&r->link) < META_FEATURE_COMPLETENESS)
        r->manifest.completeness = (struct completeness){0};
    const bool ok = backup_dir_write_manifest(&r->dir, &r->manifest);
    r->manifest.completeness = completeness;
    return ok;
}

static bool try_back_up_cluster(struct backup_run *r)
{
    if (!select_keyspaces(r)) return false;
    if (!tool_admit_manifest(r->opts->kind, &r->opts->region, &r->manifest)) return false;
    if (!download_all_shards(r)) return false;
    progress_hide();
    if ((!r->link.is_open && !link_reconnect(&r->link)) || !detect_keyspace_changes(r, &r->link))
        return print_failure("%s", r->link.error);
    if (r->is_outdated) return false;
    if (r->opts->keyspaces.n == 0 && !metadata_dump_functions(&r->link, &r->manifest.functions))
        return print_failure("cannot back up the function libraries: %s", r->link.error);
    if (!back_up_users(r)) return false;
    if (r->manifest.n_shards == 0) {
        r->manifest.time_ms = clock_wall().ms;
        snprintf(r->manifest.version, sizeof r->manifest.version, "%s", SENNIT_VERSION);
    }
    if (write_manifest(r)) return true;
    return print_failure("%s", r->dir.error);
}

/* Discards an outdated attempt, and reads the cluster's layout again. */
static bool restart_backup(struct backup_run *r)
{
    print_note("restarting the backup: the keyspaces or their shards have changed");
    if (!backup_dir_restart(&r->dir)) return print_failure("%s", r->dir.error);
    manifest_free(&r->manifest);
    manifest_free(&r->layout);
    r->layout = r->manifest = manifest_new(&r->mem);
    r->progress = progress_begin("backed up", 0, 0);
    r->is_outdated = false;
    link_close(&r->link);
    sleep_ms(RETRY_PAUSE_MS);
    if (link_reconnect(&r->link) && link_fetch_layout(&r->link, &r->mem, &r->layout)) return true;
    return print_failure("%s", r->link.error);
}

static bool back_up_until_layout_stable(struct backup_run *r)
{
    for (int attempt = 1; !try_back_up_cluster(r); attempt++) {
        if (!r->is_outdated) return false;
        if (attempt == ATTEMPTS_MAX)
            return print_failure("a keyspace was created, dropped or resharded during each of %d "
                                 "attempts; run the backup again",
                                 ATTEMPTS_MAX);
        if (!restart_backup(r)) return false;
    }
    return true;
}

/* A cluster below the feature level of compressed backups can still be downgraded, so the previous
 * release must be able to restore its backups. */
static bool should_compress(struct backup_run *r)
{
    const struct backup_options *opts = r->opts;

    if (opts->is_temporary || opts->without_compression) return false;
    return opts->key_file != NULL || object_location_is_s3(opts->dir) ||
           link_fetch_feature_level(&r->link) >= COMPRESSION_FEATURE_LEVEL;
}

static int create_backup(struct backup_run *r)
{
    if (!link_open(&r->link, &r->opts->target, LINK_TIMEOUT_MS))
        return print_problem("%s", r->link.error);
    if (!link_fetch_layout(&r->link, &r->mem, &r->layout))
        return print_problem("%s", r->link.error);
    if (!backup_dir_begin(&r->dir, should_compress(r))) return print_problem("%s", r->dir.error);
    r->manifest = manifest_new(&r->mem);
    r->download_link = &r->link;
    r->progress = progress_begin("backed up", 0, 0);
    if (back_up_until_layout_stable(r)) {
        if (r->opts->is_temporary) return 0;
        /* The backup is complete even if this fails. Older servers lack the command. */
        (void)link_call(&r->link, COMMAND_WORDS("BACKUP", "DONE"));
        return print_result(r, "backed up");
    }
    const bool is_discarded = backup_dir_discard(&r->dir);
    if (r->opts->is_temporary) return 1;
    if (!is_discarded)
        return print_problem("no backup was made; partial files may remain in %s", r->opts->dir);
    return print_problem("no backup was made; the partial files were removed");
}

int create_or_verify_backup(const struct backup_options *opts)
{
    static struct backup_run run;

    run.opts = opts;
    run.mem = memory_new_allocator(0);
    run.layout = run.manifest = manifest_new(&run.mem);
    const bool is_open = backup_dir_init(&run.dir, &run.mem, opts->dir, opts->key_file);
    if (is_open && opts->allows_unencrypted) object_store_allow_unencrypted(run.dir.store);
    const int code = !is_open       ? print_problem("%s", run.dir.error)
                     : opts->verify ? verify_backup(&run)
                                    : create_backup(&run);
    link_close(&run.link);
    backup_dir_close(&run.dir);
    manifest_free(&run.layout);
    manifest_free(&run.manifest);
    return code;
}
