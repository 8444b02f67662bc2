/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit backup`, which downloads each shard from its leader (BACKUP BEGIN,
 * BACKUP NEXT), validates the stream and writes it to the backup directory.
 *
 * Shards that can share a transaction are backed up as one set. Their snapshots are all
 * taken before the first is read (see holds.h), so losing any of their leaders restarts
 * the whole set. MODE multi and MODE paxos shards are backed up one at a time, and a
 * failure restarts only that shard.
 *
 * The whole backup starts again if a keyspace is created or dropped, because keys may then
 * be in a shard that the backup does not know. A resharding restarts the backup only if it
 * replaces a shard whose snapshot has not been taken yet. */
#include "cli/backup/backup.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/archive/archive.h"
#include "cli/archive/directory.h"
#include "cli/backup/backup_dir.h"
#include "cli/backup/holds.h"
#include "cli/backup/metadata.h"
#include "cli/progress.h"
#include "cli/units.h"
#include "host/os/clock.h"
#include "host/os/memory.h"

enum {
    /* The backup stops retrying and fails after this long without receiving any data. */
    TRY_FOR_MS = 20000,
    PAUSE_MS = 300,
    ATTEMPTS_MAX = 5, /* The limit for starting again with other shards. */
    AHEAD = 2,        /* Number of BACKUP NEXT requests in flight. */
};

static const char help[] =
    "usage: sennit backup [options] DIR\n"
    "       sennit backup --follow [options] DIR\n"
    "       sennit backup --list DIR\n"
    "       sennit backup --verify DIR\n"
    "\n"
    "  Backs up a running cluster to the new directory DIR. The backup contains every\n"
    "  write that was acknowledged before it began, and all or none of each\n"
    "  transaction. DIR/manifest is written last; a backup without it is incomplete.\n"
    "  Use `sennit restore` to load the backup into a cluster.\n"
    "\n"
    "  With --follow, the backup is continuous: it also saves every later change of\n"
    "  MODE raft and primary keyspaces, about a second behind, until it is stopped.\n"
    "  `sennit restore --to` then restores any point in time. The same command\n"
    "  continues a backup that was stopped.\n"
    "\n"
    "  --keyspace NAME          back up only this keyspace, and no functions or\n"
    "                           users; may be repeated\n"
    "  --no-users               leave out the users and their password hashes\n"
    "  --follow                 make a continuous backup\n"
    "  --full-every DURATION    with --follow: interval between full backups\n"
    "                           (default 24h)\n"
    "  --keep DURATION          with --follow: delete the backups that only older\n"
    "                           times need, such as 168h (default: keep all)\n"
    "  --segment-size SIZE      with --follow: size of each file (default 64mb)\n"
    "  --list                   print the times that a continuous backup can\n"
    "                           restore; needs no server\n"
    "  --verify                 verify the backup in DIR; needs no server\n"
    "  --json                   print the result as JSON\n" HELP_SERVER "\n"
    "example: back up all keyspaces, then verify the backup\n"
    "  sennit backup --server 10.0.0.1:6379 ./monday\n"
    "  sennit backup --verify ./monday\n";

struct options {
    struct target target;
    const char *dir;
    struct words keyspaces; /* The --keyspace names. Empty means all keyspaces. */
    bool verify, json, without_users;
    bool is_temporary; /* The backup is for backup_take() or backup_take_base(). */
    bool is_base;      /* The backup is for backup_take_base(). */
    bool follows, lists;
    const char *full_every, *keep, *segment_size;
};

struct run {
    const struct options *opts;
    struct mem mem;
    struct link link;
    struct link *from; /* Connection from which the current shard is downloaded. */
    /* The mutually consistent snapshots of the shards that are being backed up together,
     * or NULL for a shard that is backed up alone. */
    struct holds *holds;
    struct backup_dir dir;
    struct manifest now;      /* The cluster's keyspaces and shards when the backup started. */
    struct manifest manifest; /* The manifest of this backup. */
    struct progress progress;
    bool is_outdated; /* The attempt has failed because `now` has changed. */
};

/* ---- printing the result ---- */

static void print_json(const struct run *r)
{
    const struct manifest *m = &r->manifest;
    uint64_t keys = 0, bytes = 0;

    printf("{\"cluster\":\"%016llx\",\"time\":%lld,\"keyspaces\":[",
           (unsigned long long)m->cluster.v, (long long)m->time_ms);
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        printf("%s\"%s\"", i > 0 ? "," : "", m->keyspaces[i].name);
    fputs("],\"shards\":[", stdout);
    for (uint32_t i = 0; i < m->n_shards; i++) {
        const struct manifest_shard *s = &m->shards[i];
        printf("%s{\"shard\":%u,\"keyspace\":\"%s\",\"epoch\":%u,\"term\":%llu,"
               "\"index\":%llu,\"keys\":%llu,\"bytes\":%llu}",
               i > 0 ? "," : "", s->shard, m->keyspaces[s->keyspace].name, term_epoch(s->term),
               (unsigned long long)term_number(s->term), (unsigned long long)s->index.v,
               (unsigned long long)s->keys, (unsigned long long)s->bytes);
        keys += s->keys;
        bytes += s->bytes;
    }
    printf("],\"keys\":%llu,\"bytes\":%llu,\"has_users\":%s,\"seconds\":%.3f}\n",
           (unsigned long long)keys, (unsigned long long)bytes, m->users.len > 0 ? "true" : "false",
           progress_seconds(&r->progress));
}

static void print_summary(const struct run *r, const char *what)
{
    const struct manifest *m = &r->manifest;
    uint64_t keys = 0, bytes = 0;
    char size[UNIT_TEXT_MAX];

    for (uint32_t i = 0; i < m->n_shards; i++) {
        keys += m->shards[i].keys;
        bytes += m->shards[i].bytes;
    }
    printf("%s: %u keyspaces, %u shards, %llu keys with %s of values, in %.1f s\n", what,
           m->n_keyspaces, m->n_shards, (unsigned long long)keys, size_text(bytes, size),
           progress_seconds(&r->progress));
}

static int print_result(struct run *r, const char *what)
{
    progress_hide(&r->progress);
    if (r->opts->json)
        print_json(r);
    else
        print_summary(r, what);
    return 0;
}

/* ---- --verify ---- */

static bool verify_shard(struct run *r, const struct manifest_shard *shard)
{
    struct shard_reader source;
    struct backup_record record;
    uint64_t told = 0;
    bool end = false;
    bool good = shard_reader_open(&source, &r->dir, shard);

    while (good && !end) {
        good = shard_reader_next(&source, &record, &end);
        if (!good || end) break;
        progress_add(&r->progress, record.kind == BACKUP_KEY, source.at.offset - told);
        told = source.at.offset;
    }
    shard_reader_close(&source);
    return good;
}

static uint64_t size_of(const struct manifest *m)
{
    uint64_t size = 0;

    for (uint32_t i = 0; i < m->n_shards; i++)
        size += m->shards[i].size;
    return size;
}

static int verify(struct run *r)
{
    uint32_t bad = 0;

    if (!backup_dir_open(&r->dir, &r->mem, r->opts->dir, &r->manifest))
        return problem("%s", r->dir.error);
    r->progress = progress_begin("verified", 0, size_of(&r->manifest));
    for (uint32_t i = 0; i < r->manifest.n_shards; i++) {
        if (verify_shard(r, &r->manifest.shards[i])) continue;
        progress_hide(&r->progress);
        problem("%s", r->dir.error);
        bad++;
    }
    if (bad == 0) return print_result(r, "verified");
    return problem("%u of %u files in %s failed verification", bad, r->manifest.n_shards,
                   r->opts->dir);
}

/* ---- changes of the layout ---- */

/* Sets r->is_outdated if the server on `l` lists other keyspaces than those with which the
 * backup started. Returns false if the server has not replied. */
static bool check_keyspaces(struct run *r, struct link *l)
{
    const struct value *names = link_ask(l, 2, (const char *const[]){"KEYSPACE", "LIST"});

    if (names == NULL) return false;
    r->is_outdated = names->n != r->now.n_keyspaces;
    for (uint32_t i = 0; i < names->n; i++)
        r->is_outdated |= manifest_keyspace(&r->now, value_text(value_at(names, i))) ==
                          r->now.n_keyspaces;
    return true;
}

/* Sets r->is_outdated if the cluster has other shards than when the backup started. Leaves
 * r->link.error unchanged. */
static void check_shards(struct run *r)
{
    char error[sizeof r->link.error];
    struct manifest after;

    memcpy(error, r->link.error, sizeof error);
    if ((r->link.open || link_reconnect(&r->link)) && link_layout(&r->link, &r->mem, &after)) {
        r->is_outdated = after.n_shards != r->now.n_shards;
        for (uint32_t i = 0; !r->is_outdated && i < after.n_shards; i++)
            r->is_outdated = after.shards[i].shard != r->now.shards[i].shard;
        manifest_free(&after);
    }
    memcpy(r->link.error, error, sizeof error);
}

/* ---- downloading one shard ---- */

enum step {
    STEP_DONE = 1,
    STEP_AGAIN, /* A temporary failure; the link's `error` has the reason. */
    STEP_FAILED /* A permanent failure, which was already printed. */
};

static enum step failed(struct run *r, const char *text)
{
    progress_hide(&r->progress);
    problem("%s", text);
    return STEP_FAILED;
}

static enum step again(struct run *r, const struct value *reply)
{
    if (reply != NULL)
        snprintf(r->from->error, sizeof r->from->error, "%.*s", (int)reply->text.len,
                 (const char *)reply->text.at);
    return STEP_AGAIN;
}

static bool number_of(const struct value *map, const char *name, uint64_t *out)
{
    const struct value *v = value_of(map, name);

    if (v == NULL || v->kind != VALUE_INTEGER || v->integer < 0) return false;
    *out = (uint64_t)v->integer;
    return true;
}

static bool cluster_of(struct bytes hex, uint64_t *out)
{
    uint64_t v = 0;

    if (hex.len != 16) return false;
    for (size_t i = 0; i < hex.len; i++) {
        const uint8_t c = hex.at[i];
        if (c >= '0' && c <= '9')
            v = v << 4 | (uint64_t)(c - '0');
        else if (c >= 'a' && c <= 'f')
            v = v << 4 | (uint64_t)(c - 'a' + 10);
        else
            return false;
    }
    *out = v;
    return true;
}

/* Parses the reply to BACKUP BEGIN, which gives the snapshot's log position, time and
 * cluster id. Fails if the cluster id differs from that of earlier shards. */
static enum step head_read(struct run *r, const struct value *map, struct manifest_shard *s)
{
    const struct bytes version = value_text(value_of(map, "version"));
    uint64_t time, cluster;

    if (map->kind != VALUE_ARRAY || !number_of(map, "term", &s->term.v) ||
        !number_of(map, "index", &s->index.v) || !number_of(map, "time", &time) ||
        !cluster_of(value_text(value_of(map, "cluster")), &cluster) || version.len == 0 ||
        version.len > MANIFEST_VERSION_MAX)
        return failed(r, "unexpected reply to BACKUP; the server may run an incompatible version");
    s->time_ms = (int64_t)time;
    if (r->manifest.cluster.v == 0) {
        r->manifest.cluster.v = cluster;
        r->manifest.time_ms = s->time_ms;
        memcpy(r->manifest.version, version.at, version.len);
    }
    if (cluster != r->manifest.cluster.v)
        return failed(r, "a server's address now belongs to a different cluster");
    return STEP_DONE;
}

/* Sends BACKUP BEGIN for shard `s`, following MOVED redirects to the shard's leader. */
static enum step begin(struct run *r, struct manifest_shard *s)
{
    enum { HOPS_MAX = 4 };
    char number[16];

    snprintf(number, sizeof number, "%u", s->shard);
    const char *const args[] = {"BACKUP", "BEGIN", number};
    for (int hop = 0; hop < HOPS_MAX; hop++) {
        const struct value *reply = link_call(r->from, 3, args);
        if (reply == NULL) return STEP_AGAIN;
        if (reply->kind != VALUE_ERROR) return head_read(r, reply, s);
        if (is_transient_error(reply) || is_code(reply, "FULL") ||
            is_code(reply, "ERR no such shard;"))
            return again(r, reply);
        if (is_code(reply, "NOAUTH"))
            return failed(r, "a shard's leader requires a password (NOAUTH); pass the "
                             "password with --password-file FILE");
        if (!is_code(reply, "MOVED")) {
            again(r, reply);
            return failed(r, r->from->error);
        }
        const uint8_t *space = memrchr(reply->text.at, ' ', reply->text.len);
        const struct bytes text = reply->text;
        const size_t gone = (size_t)(space - text.at) + 1;
        if (!link_move(r->from, (struct bytes){text.at + gone, text.len - gone})) return STEP_AGAIN;
    }
    snprintf(r->from->error, sizeof r->from->error, "the servers disagree about the leader");
    return STEP_AGAIN;
}

/* The state of one shard's download. */
struct download {
    struct manifest_shard *shard;
    int fd;
    struct backup_reader reader;
    struct buf in; /* Received bytes that do not form a complete record yet. */
};

/* Returns whether `piece` validly continues the shard's backup stream. Checking before
 * writing keeps corrupt data from a faulty server out of the backup. */
static bool check_piece(struct run *r, struct download *t, struct bytes piece)
{
    size_t at = 0, used;
    uint64_t keys = t->reader.n_keys;

    buf_put(&t->in, piece.at, piece.len);
    for (;;) {
        struct backup_record record;
        const struct bytes rest = {t->in.at + at, t->in.len - at};
        const enum backup_result result = backup_read_record(&t->reader, rest, &record, &used);
        if (result == BACKUP_INCOMPLETE || (result == BACKUP_DONE && rest.len == 0)) break;
        if (result != BACKUP_OK) return false;
        if (record.kind == BACKUP_HEAD &&
            (record.origin.group.v != t->shard->shard || record.origin.term.v != t->shard->term.v ||
             record.origin.index.v != t->shard->index.v))
            return false;
        at += used;
    }
    buf_remove_prefix(&t->in, at);
    progress_add(&r->progress, t->reader.n_keys - keys, piece.len);
    t->shard->size += piece.len;
    return true;
}

static bool ask_next(struct run *r)
{
    static const char text[] = "*2\r\n$6\r\nBACKUP\r\n$4\r\nNEXT\r\n";

    if (client_send(&r->from->client, BYTES_OF(text))) return true;
    snprintf(r->from->error, sizeof r->from->error, "%s", r->from->client.error);
    return false;
}

static enum step take_pieces(struct run *r, struct download *t)
{
    const struct value *reply;

    for (int i = 0; i < AHEAD; i++)
        if (!ask_next(r)) return STEP_AGAIN;
    for (;;) {
        if (!client_receive(&r->from->client, &reply)) {
            snprintf(r->from->error, sizeof r->from->error, "%s", r->from->client.error);
            return STEP_AGAIN;
        }
        if (reply->kind == VALUE_ERROR) return again(r, reply);
        if (reply->kind == VALUE_NULL) break;
        if (!check_piece(r, t, reply->text))
            return failed(r, "the server sent corrupt backup data; please report this bug");
        if (!shard_file_write(&r->dir, t->fd, reply->text)) return failed(r, r->dir.error);
        if (!ask_next(r)) return STEP_AGAIN;
        if (r->holds != NULL) holds_keep_alive(r->holds, r->from);
    }
    /* Up to AHEAD BACKUP NEXT requests were pipelined, so some asked for data past the
     * end of the shard. Read and discard their error replies. */
    for (int i = 1; i < AHEAD; i++)
        if (!client_receive(&r->from->client, &reply)) return STEP_AGAIN;
    if (!t->reader.has_trailer)
        return failed(r, "the server sent incomplete backup data; please report this bug");
    t->shard->keys = t->reader.n_keys;
    t->shard->bytes = t->reader.bytes;
    t->shard->checksum = t->reader.prev_checksum;
    return STEP_DONE;
}

static enum step take_once(struct run *r, struct manifest_shard *shard)
{
    struct download t = {.shard = shard, .in = buf_new(&r->mem)};

    shard->size = 0;
    if (!r->from->open && (r->from != &r->link || !link_reconnect(r->from))) return STEP_AGAIN;
    enum step step = begin(r, shard);
    if (step != STEP_DONE) return step;
    /* The snapshot lacks the keys that another keyspace has adopted. The shard's leader may
     * know that keyspace before the server that has listed the shards. */
    if (strcmp(r->manifest.keyspaces[shard->keyspace].name, "default") == 0 &&
        (!check_keyspaces(r, r->from) || r->is_outdated))
        return STEP_AGAIN;
    t.fd = shard_file_create(&r->dir, shard->shard);
    if (t.fd < 0) return failed(r, r->dir.error);
    step = take_pieces(r, &t);
    if (!shard_file_finish(&r->dir, t.fd) && step == STEP_DONE) step = failed(r, r->dir.error);
    buf_free(&t.in);
    /* Close the connection before a retry, because pipelined replies may still arrive. */
    if (step == STEP_AGAIN) link_close(r->from);
    return step;
}

/* ---- sets of shards that share transactions ---- */

struct set {
    struct manifest_shard **shards;
    uint32_t n;
};

static enum step take_held(struct run *r, struct holds *h, const struct set *set)
{
    enum step step = STEP_DONE;

    r->holds = h;
    for (uint32_t i = 0; i < set->n && step == STEP_DONE; i++) {
        r->from = holds_link(h, i);
        step = take_once(r, set->shards[i]);
        if (step == STEP_AGAIN) snprintf(r->link.error, sizeof r->link.error, "%s", r->from->error);
    }
    r->from = &r->link;
    r->holds = NULL;
    return step;
}

static enum step take_each(struct run *r, const struct set *set)
{
    enum step step = STEP_DONE;

    for (uint32_t i = 0; i < set->n && step == STEP_DONE; i++)
        step = take_once(r, set->shards[i]);
    return step;
}

static enum step take_set(struct run *r, const struct set *set)
{
    struct holds h;
    enum step step = STEP_AGAIN;

    if (set->n == 1) return take_each(r, set);
    switch (holds_take(&h, &r->mem, &r->link, set->shards, set->n)) {
    case HOLDS_TAKEN: step = take_held(r, &h, set); break;
    case HOLDS_NEEDLESS: step = take_each(r, set); break;
    case HOLDS_FAILED: snprintf(r->link.error, sizeof r->link.error, "%s", h.error);
    }
    holds_free(&h);
    return step;
}

/* Backs up a set of shards, retrying after temporary failures. Returns false after a
 * permanent failure, after TRY_FOR_MS without any data, or with r->is_outdated. */
static bool take_with_retries(struct run *r, const struct set *set)
{
    const struct progress before = r->progress;
    const struct manifest_shard *first = set->shards[0];
    uint64_t began_ms = clock_ms();

    for (;;) {
        const enum step step = take_set(r, set);
        if (step != STEP_AGAIN) return step == STEP_DONE;
        if (strstr(r->link.error, "CORRUPT ") != NULL) break;
        if (!r->is_outdated) check_shards(r);
        if (r->is_outdated) return false;
        if (r->progress.bytes > before.bytes) {
            progress_hide(&r->progress);
            if (set->n == 1)
                fprintf(stderr, "sennit: restarting the backup of shard %u: %s\n", first->shard,
                        r->link.error);
            else
                fprintf(stderr, "sennit: restarting the backup of all %u shards: %s\n", set->n,
                        r->link.error);
            began_ms = clock_ms();
        }
        r->progress.keys = before.keys;
        r->progress.bytes = before.bytes;
        if (clock_ms() - began_ms >= TRY_FOR_MS || strstr(r->link.error, "NOPERM ") != NULL) break;
        sleep_ms(PAUSE_MS);
        /* Retry through the next server, which may have newer information about the
         * leader. */
        if (r->link.open) r->link.at = (r->link.at + 1) % r->link.n_servers;
        link_close(&r->link);
    }
    progress_hide(&r->progress);
    problem("cannot back up shard %u of keyspace %s: %s", first->shard,
            r->manifest.keyspaces[first->keyspace].name, r->link.error);
    return false;
}

/* ---- the whole backup ---- */

static bool is_wanted(const struct options *w, const char *name)
{
    return w->keyspaces.n == 0 || words_have(&w->keyspaces, name);
}

/* Returns whether a policy has MODE multi or MODE paxos. */
static bool is_leaderless(const char *policy)
{
    const struct bytes mode = manifest_option(policy, "MODE");

    return bytes_equal(mode, BYTES_OF("multi")) || bytes_equal(mode, BYTES_OF("paxos"));
}

/* Returns whether shard `s` is backed up on its own, without a snapshot that is
 * consistent with other shards. That is enough for MODE multi and MODE paxos, which have
 * no cross-shard transactions. */
static bool is_apart(const struct run *r, const struct manifest_shard *s)
{
    return is_leaderless(r->manifest.keyspaces[s->keyspace].policy);
}

/* Copies the requested keyspaces and their shards from the cluster's layout to the
 * manifest. Returns false if a requested keyspace does not exist. */
static bool choose(struct run *r)
{
    const struct manifest *now = &r->now;

    for (int i = 0; i < r->opts->keyspaces.n; i++)
        if (manifest_keyspace(now, bytes_of_str(r->opts->keyspaces.all[i])) == now->n_keyspaces) {
            problem("there is no keyspace '%s'; `sennit keyspace list` shows the "
                    "existing keyspaces",
                    r->opts->keyspaces.all[i]);
            return false;
        }
    for (uint32_t k = 0; k < now->n_keyspaces; k++) {
        if (!is_wanted(r->opts, now->keyspaces[k].name)) continue;
        if (r->opts->is_base && !is_leaderless(now->keyspaces[k].policy)) continue;
        const uint32_t at = r->manifest.n_keyspaces;
        manifest_add_keyspace(&r->manifest, bytes_of_str(now->keyspaces[k].name),
                              bytes_of_str(now->keyspaces[k].policy));
        for (uint32_t i = 0; i < now->n_shards; i++) {
            if (now->shards[i].keyspace != k) continue;
            struct manifest_shard *s = manifest_add_shard(&r->manifest);
            *s = now->shards[i];
            s->keyspace = at;
            r->progress.of_keys += s->keys;
        }
    }
    return true;
}

static bool take_shards(struct run *r)
{
    const uint32_t n = r->manifest.n_shards;
    struct manifest_shard **all = mem_alloc(&r->mem, n * sizeof *all);
    struct set rest = {all, 0};
    bool good = true;

    for (uint32_t i = 0; i < n; i++)
        if (!is_apart(r, &r->manifest.shards[i])) all[rest.n++] = &r->manifest.shards[i];
    if (rest.n > 0) good = take_with_retries(r, &rest);
    for (uint32_t i = 0; i < n && good; i++) {
        all[0] = &r->manifest.shards[i];
        if (is_apart(r, all[0])) good = take_with_retries(r, &(struct set){all, 1});
    }
    mem_free(&r->mem, all, n * sizeof *all);
    return good;
}

/* Adds the users to the backup. A backup job that may not read password hashes still gets
 * a backup of the data. */
static bool take_users(struct run *r)
{
    bool is_denied;

    if (r->opts->keyspaces.n > 0 || r->opts->without_users) return true;
    if (!user_list_dump(&r->link, &r->manifest.users, &is_denied)) {
        problem("cannot back up the users: %s", r->link.error);
        return false;
    }
    if (is_denied)
        problem("warning: the backup has no users, because this user may not run ACL DUMP; "
                "grant +acl|dump, or pass --no-users");
    return true;
}

static bool take_all(struct run *r)
{
    if (!choose(r) || !take_shards(r)) return false;
    progress_hide(&r->progress);
    if ((!r->link.open && !link_reconnect(&r->link)) || !check_keyspaces(r, &r->link)) {
        problem("%s", r->link.error);
        return false;
    }
    if (r->is_outdated) return false;
    if (r->opts->keyspaces.n == 0 && !libraries_dump(&r->link, &r->manifest.functions)) {
        problem("cannot back up the function libraries: %s", r->link.error);
        return false;
    }
    if (!take_users(r)) return false;
    if (r->manifest.n_shards == 0) {
        r->manifest.time_ms = clock_wall().ms;
        snprintf(r->manifest.version, sizeof r->manifest.version, "%s", SENNIT_VERSION);
    }
    if (backup_dir_finish(&r->dir, &r->manifest)) return true;
    problem("%s", r->dir.error);
    return false;
}

/* Discards an outdated attempt, and reads the cluster's layout again. */
static bool start_again(struct run *r)
{
    progress_hide(&r->progress);
    fputs("sennit: restarting the backup: the keyspaces or their shards have changed\n", stderr);
    shard_files_remove(&r->dir, &r->manifest);
    manifest_free(&r->manifest);
    manifest_free(&r->now);
    r->now = r->manifest = manifest_new(&r->mem);
    r->progress = progress_begin("backed up", 0, 0);
    r->is_outdated = false;
    link_close(&r->link);
    sleep_ms(PAUSE_MS);
    if (link_reconnect(&r->link) && link_layout(&r->link, &r->mem, &r->now)) return true;
    problem("%s", r->link.error);
    return false;
}

static bool take_until_unchanged(struct run *r)
{
    for (int attempt = 1; !take_all(r); attempt++) {
        if (!r->is_outdated) return false;
        if (attempt == ATTEMPTS_MAX) {
            progress_hide(&r->progress);
            problem("a keyspace was created, dropped or resharded during each of %d "
                    "attempts; run the backup again",
                    ATTEMPTS_MAX);
            return false;
        }
        if (!start_again(r)) return false;
    }
    return true;
}

static int take(struct run *r)
{
    if (!link_open(&r->link, &r->opts->target, LINK_TIMEOUT_MS))
        return problem("%s", r->link.error);
    if (!link_layout(&r->link, &r->mem, &r->now)) return problem("%s", r->link.error);
    if (!backup_dir_create(&r->dir, &r->mem, r->opts->dir)) return problem("%s", r->dir.error);
    r->manifest = manifest_new(&r->mem);
    r->from = &r->link;
    r->progress = progress_begin("backed up", 0, 0);
    if (take_until_unchanged(r)) {
        if (r->opts->is_temporary) return 0;
        /* The backup is complete even if this fails. Older servers lack the command. */
        (void)link_call(&r->link, 2, (const char *const[]){"BACKUP", "DONE"});
        return print_result(r, "backed up");
    }
    backup_dir_discard(&r->dir, &r->manifest);
    if (r->opts->is_temporary) return 1;
    return problem("no backup was made; the partial files were removed");
}

static int run_with(const struct options *opts)
{
    static struct run run;

    run.opts = opts;
    run.mem = memory_new_allocator(0);
    run.dir.fd = -1;
    run.now = run.manifest = manifest_new(&run.mem);
    const int code = opts->verify ? verify(&run) : take(&run);
    link_close(&run.link);
    backup_dir_close(&run.dir);
    manifest_free(&run.now);
    manifest_free(&run.manifest);
    return code;
}

bool backup_take(const struct target *target, const char *dir)
{
    const struct options opts = {
        .target = *target, .dir = dir, .without_users = true, .is_temporary = true};

    return run_with(&opts) == 0;
}

bool backup_take_base(const struct target *target, const char *dir, const struct words *keyspaces,
                      bool without_users)
{
    const struct options opts = {.target = *target,
                                 .dir = dir,
                                 .keyspaces = *keyspaces,
                                 .without_users = without_users,
                                 .is_temporary = true,
                                 .is_base = true};

    return run_with(&opts) == 0;
}

/* ---- the command line ---- */

/* Sets *ms to the value of a duration option, unless `text` is NULL. Returns false after
 * printing a usage error. */
static bool read_duration(const char *option, const char *text, uint64_t *ms)
{
    uint64_t ns;

    if (text == NULL) return true;
    if (parse_duration(bytes_of_str(text), &ns) && ns >= 1000 * NS_PER_MS) {
        *ms = ns / NS_PER_MS;
        return true;
    }
    usage_error("backup: invalid %s '%s': expected at least 1s, such as 30m or 24h", option, text);
    return false;
}

static int follow(const struct options *w)
{
    enum { DAY_MS = 24 * 3600 * 1000, SEGMENT_BYTES = 64 << 20, SEGMENT_BYTES_MIN = 4096 };
    struct follow_options o = {&w->target,       w->dir, &w->keyspaces,
                               w->without_users, DAY_MS, .segment_bytes = SEGMENT_BYTES};

    if (!read_duration("--full-every", w->full_every, &o.full_every_ms) ||
        !read_duration("--keep", w->keep, &o.keep_ms))
        return 2;
    if (w->segment_size != NULL && (!parse_size(bytes_of_str(w->segment_size), &o.segment_bytes) ||
                                    o.segment_bytes < SEGMENT_BYTES_MIN))
        return usage_error("backup: invalid --segment-size '%s': expected at least 4kb",
                           w->segment_size);
    return archive_follow(&o);
}

static int read_options(struct options *w, int n, const char *const *args)
{
    const struct option options[] = {
        {"--verify", .set = &w->verify},
        {"--keyspace", .values = &w->keyspaces, .wants = "a name"},
        {"--no-users", .set = &w->without_users},
        {"--follow", .set = &w->follows},
        {"--full-every", .value = &w->full_every, .wants = "a duration"},
        {"--keep", .value = &w->keep, .wants = "a duration"},
        {"--segment-size", .value = &w->segment_size, .wants = "a size"},
        {"--list", .set = &w->lists},
        {"--json", .set = &w->json}};
    const struct grammar grammar = {"backup", options, sizeof options / sizeof *options,
                                    &w->target};
    struct words words;

    const int wrong = read_words(&grammar, n, args, &words);
    if (wrong != 0) return wrong;
    if (words.n == 0) return usage_error("backup: missing directory; see `sennit backup --help`");
    if (words.n > 1) return usage_error("backup: too many arguments: expected one directory");
    if (w->verify && w->keyspaces.n > 0)
        return usage_error("backup: --verify checks the whole backup; omit --keyspace");
    if (w->follows + w->lists + w->verify > 1)
        return usage_error("backup: use only one of --follow, --list and --verify");
    if (w->lists && w->keyspaces.n > 0)
        return usage_error("backup: --list covers the whole backup; omit --keyspace");
    if (w->follows && w->json) return usage_error("backup: --follow has no result; omit --json");
    if (!w->follows && (w->full_every != NULL || w->keep != NULL || w->segment_size != NULL))
        return usage_error("backup: --full-every, --keep and --segment-size need --follow");
    w->dir = words.all[0];
    return 0;
}

int command_backup(int n, const char *const *args)
{
    struct options opts = {.target = target_default()};

    if (wants_help(n, args)) {
        fputs(help, stdout);
        return 0;
    }
    const int wrong = read_options(&opts, n, args);
    if (wrong != 0) return wrong;

    if (opts.follows) return follow(&opts);
    if (opts.lists || (opts.verify && archive_dir_exists(opts.dir)))
        return archive_inspect(opts.dir, opts.verify, opts.json);
    return run_with(&opts);
}
