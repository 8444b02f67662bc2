/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit restore`, which loads a backup into a running cluster with ordinary
 * commands.
 *
 *    1. Verify the backup, and check that each key will land in its original keyspace.
 *    2. Restore the function libraries, and create the keyspaces.
 *    3. Set the keys (load.h).
 *    4. Check the key counts.
 *    5. Restore the users, in one command. This comes last, because it may change or
 *       disable the user of the restore's own connections.
 *
 * A continuous backup is first turned into an ordinary one (cli/archive/extract.h).
 *
 * Nothing is changed until step 1 has succeeded. The restored keys are new writes in the
 * target cluster's logs; the log positions of the source cluster are not carried over. */
#include <stdio.h>
#include <string.h>

#include "base/hex.h"
#include "base/text.h"
#include "cli/archive/directory.h"
#include "cli/archive/extract.h"
#include "cli/archive/timestamp.h"
#include "cli/backup/load.h"
#include "cli/backup/metadata.h"
#include "cli/backup/restore_warnings.h"
#include "cli/warnings.h"
#include "host/os/memory.h"

enum {
    TRY_FOR_MS = 60000,
    PAUSE_MS = 200,
    COUNT_FOR_MS = 10000,
    SETTLE_MS = 3000,
};

static const char help[] =
    "usage: sennit restore [options] DIR\n"
    "\n"
    "  Restores a backup from `sennit backup` into a running cluster. Creates the\n"
    "  keyspaces with their policies, sets the keys with their expiry times, and\n"
    "  checks the key counts. Expired keys are skipped.\n"
    "\n"
    "  An existing keyspace keeps its policy, including its number of shards. The\n"
    "  exception is `default`, which gets the backup's policy apart from SHARDS and\n"
    "  DATABASE, and keeps its REGIONS if the backup has none. Existing keyspaces\n"
    "  must be empty, unless you pass --continue or --overwrite.\n"
    "\n"
    "  A continuous backup (`sennit backup --follow`) is restored to a point in time.\n"
    "  Its MODE multi and paxos keyspaces, functions and users are restored as of the\n"
    "  last full backup before that time.\n"
    "\n"
    "  --to TIME                restore the state at this time, such as\n"
    "                           2026-01-02T03:04:05Z (default: the latest time)\n"
    "  --work-dir DIR           where to rebuild that state (default $TMPDIR or\n"
    "                           /var/tmp); needs three times the size of the data\n"
    "  --as NAME                restore the one --keyspace under this name, which\n"
    "                           becomes the prefix of its keys\n"
    "  --continue               resume an interrupted restore; an existing key that\n"
    "                           differs from the backup is reported and left unchanged\n"
    "  --overwrite              replace existing keys and users with those from\n"
    "                           the backup\n" HELP_YES
    "  --keyspace NAME          restore only this keyspace, and no functions or\n"
    "                           users; may be repeated\n"
    "  --no-users               do not restore the users\n"
    "  --no-regions             ignore REGIONS and SURVIVE in the backup, so that a\n"
    "                           cluster without those regions can store the keys\n"
    "  --json                   print the result as JSON\n" HELP_SERVER "\n"
    "example: restore Monday's accounts into a new cluster\n"
    "  sennit restore --server 10.0.0.9:6379 --keyspace bank ./monday\n";

struct options {
    struct target target;
    const char *dir;
    struct words keyspaces;          /* The --keyspace names. Empty means all keyspaces. */
    const char *new_name, *work_dir; /* --as and --work-dir, or NULL. */
    int64_t time_ms;                 /* --to, or 0. */
    bool resume, overwrite, yes, json, without_users, without_regions;
};

struct run {
    const struct options *opts;
    struct mem mem;
    struct link link;
    struct backup_dir dir;
    struct manifest manifest;
    bool is_continuous;
    struct extract extract; /* Valid if `is_continuous` is set. */
    /* With --as: the index of the renamed keyspace, and whether its keys had a prefix. */
    uint32_t renamed;
    bool had_prefix;
    /* The target cluster's keyspaces and shards before the restore. */
    struct manifest before;
    /* The counts of restored, existing and skipped keys, with one element per keyspace of
     * the backup. */
    struct load_tally *tallies;
    struct backup_load keys;
    struct progress progress;
};

static bool fail(struct run *r, const char *text)
{
    progress_hide(&r->progress);
    problem("%s", text);
    return false;
}

static bool is_wanted(const struct run *r, uint32_t keyspace)
{
    const struct options *w = r->opts;

    if (w->new_name != NULL) return keyspace == r->renamed;
    return w->keyspaces.n == 0 || words_have(&w->keyspaces, r->manifest.keyspaces[keyspace].name);
}

/* Returns the index of the backed-up keyspace `k` in `now`, which lists the target
 * cluster's keyspaces. Returns now->n_keyspaces if the cluster has no keyspace of that
 * name. */
static uint32_t place_in(const struct manifest *now, const struct manifest_keyspace_entry *k)
{
    return manifest_keyspace(now, bytes_of_str(k->name));
}

static uint64_t keys_in(const struct manifest *now, const struct manifest_keyspace_entry *k)
{
    const uint32_t at = place_in(now, k);
    uint64_t keys = 0;

    for (uint32_t i = 0; i < now->n_shards; i++)
        if (now->shards[i].keyspace == at) keys += now->shards[i].keys;
    return keys;
}

/* ---- checking the options ---- */

static bool has_keyspaces(const struct run *r)
{
    for (int i = 0; i < r->opts->keyspaces.n; i++) {
        const struct bytes name = bytes_of_str(r->opts->keyspaces.all[i]);
        if (manifest_keyspace(&r->manifest, name) < r->manifest.n_keyspaces) continue;
        problem("backup %s has no keyspace '%s'", r->opts->dir, r->opts->keyspaces.all[i]);
        return false;
    }
    return true;
}

/* Applies --as to the manifest. A numbered database becomes a keyspace with a prefix. */
static void rename_keyspace(struct run *r)
{
    struct manifest *m = &r->manifest;
    const uint32_t namesake = manifest_keyspace(m, bytes_of_str(r->opts->new_name));

    r->renamed = manifest_keyspace(m, bytes_of_str(r->opts->keyspaces.all[0]));
    struct manifest_keyspace_entry *k = &m->keyspaces[r->renamed];
    r->had_prefix = manifest_has_prefix(k);
    if (namesake < m->n_keyspaces) m->keyspaces[namesake].name[0] = 0;
    snprintf(k->name, sizeof k->name, "%s", r->opts->new_name);

    const char *option = strstr(k->policy, " DATABASE ");
    if (option == NULL) return;
    const struct bytes number = manifest_option(k->policy, "DATABASE");
    struct buf policy = buf_new(&r->mem);
    buf_putf(&policy, "%.*s%s", (int)(option - k->policy), k->policy,
             (const char *)number.at + number.len);
    manifest_put_policy(m, k, buf_bytes(&policy));
    buf_free(&policy);
}

static bool may_begin(struct run *r)
{
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++) {
        const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[i];
        const uint64_t keys = keys_in(&r->before, k);
        if (!is_wanted(r, i) || keys == 0 || r->opts->resume || r->opts->overwrite) continue;
        problem("keyspace %s already holds %llu keys; use --continue to resume an "
                "interrupted restore, or --overwrite to replace keys with the same name",
                k->name, (unsigned long long)keys);
        return false;
    }
    return true;
}

/* ---- checking that the restore can succeed ---- */

/* Returns the value of `option` in a policy, or 0 if that value is not a number. */
static unsigned number_of(const char *policy, const char *option)
{
    int64_t n;

    return parse_i64(manifest_option(policy, option), &n) ? (unsigned)n : 0;
}

/* Returns whether a keyspace other than `default` has the DATABASE option. Such a
 * keyspace holds a whole database, and its name is not a key prefix. */
static bool is_numbered(const struct manifest_keyspace_entry *k)
{
    return !manifest_has_prefix(k) && strcmp(k->name, "default") != 0;
}

/* Returns the database to SELECT for the keys of `k`. Keyspaces with a prefix are in the
 * same database as the cluster's `default` keyspace. */
static unsigned database_of(const struct run *r, const struct manifest_keyspace_entry *k)
{
    const uint32_t at = manifest_keyspace(&r->before, BYTES_OF("default"));

    if (manifest_has_prefix(k) && at < r->before.n_keyspaces) k = &r->before.keyspaces[at];
    return number_of(k->policy, "DATABASE");
}

/* Returns whether the keys of `k` can be restored into their original database, where
 * clients expect them. Otherwise prints the clash with an existing keyspace. */
static bool gets_its_database(const struct run *r, const struct manifest_keyspace_entry *k)
{
    for (uint32_t i = 0; i < r->before.n_keyspaces; i++) {
        const struct manifest_keyspace_entry *there = &r->before.keyspaces[i];
        const bool same = database_of(r, k) == database_of(r, there) &&
                          manifest_has_prefix(k) == manifest_has_prefix(there);
        if (strcmp(k->name, there->name) == 0 ? same : !same || manifest_has_prefix(k)) continue;
        problem("keyspace %s is %sdatabase %u in the backup, but %s is %sdatabase %u in this "
                "cluster; resolve the mismatch with SWAPDB or `sennit keyspace drop`",
                k->name, manifest_has_prefix(k) ? "a prefix in " : "", database_of(r, k),
                there->name, manifest_has_prefix(there) ? "a prefix in " : "",
                database_of(r, there));
        return false;
    }
    return true;
}

/* Returns the policy that keyspace `k` will have after the restore. An existing keyspace
 * keeps its own policy, except for `default`. */
static const char *policy_in_force(const struct run *r, const struct manifest_keyspace_entry *k)
{
    const uint32_t at = place_in(&r->before, k);

    return at == r->before.n_keyspaces || strcmp(k->name, "default") == 0
               ? k->policy
               : r->before.keyspaces[at].policy;
}

/* Returns false and prints the reason if keyspace `k` exists and stays unwritable for
 * SETTLE_MS, which is longer than an election takes. */
static bool takes_writes(struct run *r, const struct manifest_keyspace_entry *k)
{
    const char *const args[] = {"KEYSPACE", "HEALTH", k->name};
    const uint64_t began_ms = clock_ms();

    if (place_in(&r->before, k) == r->before.n_keyspaces) return true;
    for (;; sleep_ms(PAUSE_MS)) {
        const struct value *reply = link_ask(&r->link, 3, args);
        if (reply == NULL || reply->kind != VALUE_ARRAY || reply->n == 0)
            /* Older servers do not support KEYSPACE HEALTH, so skip the check as long as
             * the cluster is reachable. */
            return r->link.open || link_reconnect(&r->link);
        const struct value *health = value_at(reply, 0);
        const struct value *writable = value_of(health, "writable");
        if (writable == NULL || writable->integer != 0) return true;
        if (clock_ms() - began_ms < SETTLE_MS) continue;
        const struct bytes why = value_text(value_of(health, "summary")),
                           todo = value_text(value_of(health, "help"));
        problem("%.*s; %.*s", (int)why.len, (const char *)why.at, (int)todo.len,
                (const char *)todo.at);
        return false;
    }
}

static bool has_region(const struct value *servers, struct bytes region)
{
    for (uint32_t i = 0; i < servers->n; i++) {
        const struct value *row = value_at(servers, i);
        if (bytes_equal(value_text(value_of(row, "region")), region) &&
            bytes_equal(value_text(value_of(row, "state")), BYTES_OF("active")))
            return true;
    }
    return false;
}

/* Returns whether `servers`, a reply to SERVER LIST, has every region that keyspace `k`
 * will get from the backup. Otherwise prints the first missing region. */
static bool gets_its_regions(const struct run *r, const struct manifest_keyspace_entry *k,
                             const struct value *servers)
{
    static const char option[] = " REGIONS ";
    const char *at = strstr(k->policy, option);

    if (at == NULL || r->opts->without_regions || policy_in_force(r, k) != k->policy) return true;
    for (at += sizeof option - 1;; at++) {
        const int len = (int)strcspn(at, ":, ");
        if (!has_region(servers, (struct bytes){(const uint8_t *)at, (size_t)len})) {
            problem("keyspace %s has replicas in region '%.*s', but this cluster has no "
                    "server there; add one, or pass --no-regions",
                    k->name, len, at);
            return false;
        }
        at += strcspn(at, ", ");
        if (*at != ',') return true;
    }
}

static bool can_be_finished(struct run *r)
{
    static const char *const list[] = {"SERVER", "LIST"};
    const struct value *servers = link_ask(&r->link, 2, list);
    if (servers == NULL || servers->kind != VALUE_ARRAY) return fail(r, r->link.error);
    const uint32_t n = servers->n;

    /* The next request invalidates `servers`, so this check comes first. */
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++)
        if (is_wanted(r, i) && !gets_its_regions(r, &r->manifest.keyspaces[i], servers))
            return false;
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++) {
        const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[i];
        const unsigned acks = number_of(policy_in_force(r, k), "ACK");
        if (!is_wanted(r, i)) continue;
        if (acks >= n) {
            problem("keyspace %s needs %u servers for each write (ACK %u), but this "
                    "cluster has %u; add servers, or set a smaller ACK with `sennit "
                    "keyspace create` or `alter`",
                    k->name, acks + 1, acks, n);
            return false;
        }
        if (!gets_its_database(r, k) || !takes_writes(r, k)) return false;
    }
    return true;
}

/* Returns the name of the keyspace that `key` will belong to after the restore. This is
 * the text before the first ':' if such a keyspace exists or will be created, and
 * otherwise "default". */
static struct bytes keyspace_of(const struct run *r, struct bytes key)
{
    const struct bytes name = manifest_key_prefix(key);
    const uint32_t at = manifest_keyspace(&r->manifest, name);
    const bool comes = at < r->manifest.n_keyspaces && is_wanted(r, at) &&
                       manifest_has_prefix(&r->manifest.keyspaces[at]);
    const uint32_t old = manifest_keyspace(&r->before, name);
    const bool there = old < r->before.n_keyspaces &&
                       manifest_has_prefix(&r->before.keyspaces[old]);
    return comes || there ? name : BYTES_OF("default");
}

static bool keeps_its_keyspace(struct run *r, const struct manifest_keyspace_entry *home,
                               struct bytes key)
{
    const struct bytes goes = keyspace_of(r, key);
    char text[LOAD_KEY_TEXT];

    if (bytes_equal(goes, bytes_of_str(home->name)) || is_numbered(home)) return true;
    progress_hide(&r->progress);
    problem("key '%s' of keyspace %s would belong to keyspace %.*s in this cluster; "
            "restore into a cluster with the same keyspaces",
            load_key_text(key, text), home->name, (int)goes.len, (const char *)goes.at);
    return false;
}

static bool check_shard(struct run *r, const struct manifest_shard *shard)
{
    struct shard_reader source;
    struct backup_record record;
    uint64_t told = 0;
    bool end = false;
    bool good = shard_reader_open(&source, &r->dir, shard) || fail(r, r->dir.error);

    while (good && !end) {
        good = shard_reader_next(&source, &record, &end) || fail(r, r->dir.error);
        if (!good || end) break;
        const bool is_key = record.kind == BACKUP_KEY;
        if (is_key)
            good = keeps_its_keyspace(r, &r->manifest.keyspaces[shard->keyspace], record.key);
        progress_add(&r->progress, is_key, source.at.offset - told);
        told = source.at.offset;
    }
    shard_reader_close(&source);
    return good;
}

/* ---- keyspaces ---- */

/* Decodes a hex string in place. */
static void plain_text(struct mem *mem, char *digits)
{
    struct buf text = buf_new(mem);

    if (hex_decode(bytes_of_str(digits), &text)) {
        memcpy(digits, text.at, text.len);
        digits[text.len] = 0;
    }
    buf_free(&text);
}

/* Returns whether the restore leaves out `option` from the backup's policy of `k`. */
static bool is_omitted(const struct run *r, const struct manifest_keyspace_entry *k,
                       const char *option)
{
    const uint32_t at = place_in(&r->before, k);

    if (strcmp(option, "REGIONS") == 0 || strcmp(option, "SURVIVE") == 0)
        return r->opts->without_regions;
    if (at == r->before.n_keyspaces) return false;
    /* A restore must not lift the limit on where an existing keyspace stores its keys. */
    if (strcmp(option, "REPLICAS") == 0 || strcmp(option, "LEARNERS") == 0)
        return strstr(r->before.keyspaces[at].policy, " REGIONS ") != NULL;
    return strcmp(option, "SHARDS") == 0 || strcmp(option, "DATABASE") == 0;
}

/* Builds the arguments of KEYSPACE CREATE or ALTER, and returns their number. Splits
 * `policy`, a copy of k->policy, in place. */
static int keyspace_words(struct run *r, const char *verb, const struct manifest_keyspace_entry *k,
                          char *policy, const char *args[LINK_WORDS_MAX])
{
    char *rest = NULL;
    int n = 3;

    args[0] = "KEYSPACE";
    args[1] = verb;
    args[2] = k->name;
    for (const char *option = strtok_r(policy, " ", &rest); option != NULL;
         option = strtok_r(NULL, " ", &rest)) {
        char *value = strtok_r(NULL, " ", &rest);
        if (value == NULL || n + 2 > LINK_WORDS_MAX) break;
        if (is_omitted(r, k, option)) continue;
        if (strcmp(option, "SCRIPT") == 0) plain_text(&r->mem, value);
        args[n++] = option;
        args[n++] = value;
    }
    return n;
}

/* Returns whether keyspace `k` exists. The caller needs this when a retried KEYSPACE
 * CREATE fails, because the earlier attempt may have succeeded although its reply was
 * lost. Preserves link.error. */
static bool was_made(struct run *r, const struct manifest_keyspace_entry *k)
{
    const char *const args[] = {"KEYSPACE", "INFO", k->name};
    char error[LINK_ERROR_MAX];

    memcpy(error, r->link.error, sizeof error);
    const bool made = link_ask(&r->link, 3, args) != NULL;
    memcpy(r->link.error, error, sizeof error);
    return made;
}

static bool keyspace_command(struct run *r, const char *verb,
                             const struct manifest_keyspace_entry *k)
{
    char policy[MANIFEST_POLICY_MAX + 1];
    const char *args[LINK_WORDS_MAX];
    const uint64_t began_ms = clock_ms();
    bool unknown = false;

    memcpy(policy, k->policy, strlen(k->policy) + 1);
    const int n = keyspace_words(r, verb, k, policy, args);
    for (;;) {
        const struct value *reply = r->link.open || link_reconnect(&r->link)
                                        ? link_call(&r->link, n, args)
                                        : NULL;
        if (reply != NULL && reply->kind != VALUE_ERROR) return true;
        const bool passing = reply == NULL || is_transient_error(reply);
        unknown = unknown || reply == NULL || is_code(reply, "UNCERTAIN");
        if (reply != NULL)
            snprintf(r->link.error, sizeof r->link.error, "%.*s", (int)reply->text.len,
                     (const char *)reply->text.at);
        if (!passing && unknown && was_made(r, k)) return true;
        if (!passing || clock_ms() - began_ms > TRY_FOR_MS) break;
        sleep_ms(PAUSE_MS);
    }
    problem("keyspace %s: %s", k->name, r->link.error);
    return false;
}

static bool make_keyspace(struct run *r, const struct manifest_keyspace_entry *k)
{
    const uint32_t at = place_in(&r->before, k);

    if (at == r->before.n_keyspaces) return keyspace_command(r, "CREATE", k);
    if (strcmp(r->before.keyspaces[at].policy, k->policy) == 0) return true;
    /* An existing keyspace normally keeps its policy, because the user created it on
     * purpose. But `default` exists in every cluster, so it gets the backup's policy. */
    if (strcmp(k->name, "default") == 0) return keyspace_command(r, "ALTER", k);
    fprintf(stderr, "sennit: keyspace %s already exists and keeps its policy: %s\n", k->name,
            r->before.keyspaces[at].policy);
    return true;
}

/* ---- loading and counting the keys ---- */

static bool load_one(struct run *r, const struct manifest_shard *shard)
{
    const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[shard->keyspace];

    r->keys.load.tally = &r->tallies[shard->keyspace];
    r->keys.strict = strstr(policy_in_force(r, k), " STRICT yes") != NULL;
    return load_select(&r->keys.load, database_of(r, k)) && load_shard(&r->keys, shard);
}

static bool each_shard(struct run *r, const char *what,
                       bool (*visit)(struct run *r, const struct manifest_shard *shard))
{
    uint64_t size = 0;

    for (uint32_t i = 0; i < r->manifest.n_shards; i++)
        if (is_wanted(r, r->manifest.shards[i].keyspace)) size += r->manifest.shards[i].size;
    r->progress = progress_begin(what, 0, size);
    for (uint32_t i = 0; i < r->manifest.n_shards; i++)
        if (is_wanted(r, r->manifest.shards[i].keyspace) && !visit(r, &r->manifest.shards[i]))
            return false;
    progress_hide(&r->progress);
    return true;
}

/* Returns whether a keyspace's key count is plausible after the restore. Keys with a TTL
 * may have expired since. With --continue or --overwrite, the keyspace may also have
 * other keys. */
static bool counts_fit(const struct run *r, const struct manifest *now, uint32_t keyspace)
{
    const struct load_tally *t = &r->tallies[keyspace];
    const uint64_t keys = keys_in(now, &r->manifest.keyspaces[keyspace]);

    if (keys < t->plain) return false;
    return keys <= t->set + t->there || r->opts->resume || r->opts->overwrite;
}

static bool count_all(struct run *r)
{
    const uint64_t began_ms = clock_ms();

    for (;;) {
        struct manifest now;
        uint32_t wrong = r->manifest.n_keyspaces;
        const bool told = (r->link.open || link_reconnect(&r->link)) &&
                          link_layout(&r->link, &r->mem, &now);
        for (uint32_t i = 0; told && i < r->manifest.n_keyspaces; i++)
            if (is_wanted(r, i) && !counts_fit(r, &now, i)) wrong = i;
        if (told && wrong == r->manifest.n_keyspaces) {
            manifest_free(&now);
            return true;
        }
        if (clock_ms() - began_ms < COUNT_FOR_MS) {
            if (told) manifest_free(&now);
            sleep_ms(PAUSE_MS);
            continue;
        }
        if (!told) return fail(r, r->link.error);
        const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[wrong];
        const uint64_t keys = keys_in(&now, k);
        const uint64_t wanted = r->tallies[wrong].set + r->tallies[wrong].there;
        manifest_free(&now);
        problem("keyspace %s holds %llu keys, but %llu were restored; either another "
                "client is writing to it, or keys were lost",
                k->name, (unsigned long long)keys, (unsigned long long)wanted);
        return false;
    }
}

static struct load_tally sum_of(const struct run *r)
{
    struct load_tally sum = {0};

    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++) {
        sum.set += r->tallies[i].set;
        sum.there += r->tallies[i].there;
        sum.expired += r->tallies[i].expired;
        sum.conflicts += r->tallies[i].conflicts;
    }
    return sum;
}

static void print_tally(const char *name, const struct load_tally *t)
{
    printf("{\"keyspace\":\"%s\",\"restored\":%llu,\"there\":%llu,\"expired\":%llu,"
           "\"conflicts\":%llu,\"already_present\":%llu}",
           name, (unsigned long long)t->set, (unsigned long long)t->there,
           (unsigned long long)t->expired, (unsigned long long)t->conflicts,
           (unsigned long long)t->there);
}

static void print_result(const struct run *r, double seconds)
{
    const struct load_tally sum = sum_of(r);
    bool first = true;

    if (!r->opts->json) {
        printf("restored: %llu keys in %.1f s; %llu already present, %llu skipped as "
               "expired\n",
               (unsigned long long)sum.set, seconds, (unsigned long long)sum.there,
               (unsigned long long)sum.expired);
        return;
    }
    fputs("{\"keyspaces\":[", stdout);
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++) {
        if (!is_wanted(r, i)) continue;
        if (!first) putchar(',');
        first = false;
        print_tally(r->manifest.keyspaces[i].name, &r->tallies[i]);
    }
    printf("],\"restored\":%llu,\"there\":%llu,\"expired\":%llu,\"conflicts\":%llu,"
           "\"already_present\":%llu,\"seconds\":%.3f}\n",
           (unsigned long long)sum.set, (unsigned long long)sum.there,
           (unsigned long long)sum.expired, (unsigned long long)sum.conflicts,
           (unsigned long long)sum.there, seconds);
}

static bool load_functions(struct run *r)
{
    if (r->manifest.functions.len == 0 || r->opts->keyspaces.n > 0) return true;
    if (libraries_restore(&r->link, &r->manifest.functions, r->opts->overwrite)) return true;
    problem("cannot restore the function libraries: %s; --overwrite replaces libraries "
            "with the same name, and --keyspace skips all libraries",
            r->link.error);
    return false;
}

static bool wants_users(const struct run *r)
{
    return r->manifest.users.len > 0 && r->opts->keyspaces.n == 0 && !r->opts->without_users;
}

/* Checks that the last step can succeed, before the restore changes anything. */
static bool may_load_users(struct run *r)
{
    const struct buf no_users = buf_new(&r->mem);

    if (!wants_users(r) || user_list_restore(&r->link, &no_users, false)) return true;
    problem("cannot restore the backup's users: %s; --no-users restores only the data",
            r->link.error);
    return false;
}

static bool load_users(struct run *r)
{
    progress_hide(&r->progress);
    if (!wants_users(r) || user_list_restore(&r->link, &r->manifest.users, r->opts->overwrite))
        return true;
    problem("cannot restore the users: %s", r->link.error);
    return false;
}

/* Prints the side effects of restoring keyspace `i`. Returns whether there are any. */
static bool warn_of_keyspace(struct run *r, uint32_t i)
{
    const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[i];
    const uint32_t at = place_in(&r->before, k);
    const bool exists = at < r->before.n_keyspaces;
    char policy[MANIFEST_POLICY_MAX + 1];
    const char *args[LINK_WORDS_MAX];

    if (exists && strcmp(r->before.keyspaces[at].policy, k->policy) == 0) return false;
    if (exists && strcmp(k->name, "default") != 0)
        return restore_warn_of_options(&r->manifest, i, r->before.keyspaces[at].policy,
                                       r->opts->without_regions);
    memcpy(policy, k->policy, strlen(k->policy) + 1);
    const int n = keyspace_words(r, exists ? "ALTER" : "CREATE", k, policy, args);
    return r->link.open && warnings_print(&r->link.client, n, args);
}

/* Prints the side effects of the restore, and returns whether to proceed. */
static bool is_confirmed(struct run *r)
{
    const struct options *w = r->opts;
    bool has_warned = false;

    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++)
        has_warned |= is_wanted(r, i) && warn_of_keyspace(r, i);
    has_warned |= wants_users(r) &&
                  restore_warn_of_users(&r->link, &r->manifest.users, w->overwrite);
    if (!w->overwrite) return warnings_confirm(has_warned, w->yes);
    return confirm(w->yes, "This replaces existing %s with the %s of the same name in %s.",
                   wants_users(r) ? "keys and users" : "keys", wants_users(r) ? "ones" : "keys",
                   w->dir);
}

static bool load_all(struct run *r)
{
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++)
        if (is_wanted(r, i) && !make_keyspace(r, &r->manifest.keyspaces[i])) return false;
    r->keys.dir = &r->dir;
    r->keys.load = (struct load){.link = &r->link,
                                 .mem = &r->mem,
                                 .progress = &r->progress,
                                 .overwrite = r->opts->overwrite};
    const bool good = load_begin(&r->keys.load) && each_shard(r, "restored", load_one) &&
                      count_all(r);
    load_print_conflicts(&r->keys.load);
    load_end(&r->keys.load);
    return good;
}

/* Says which time is restored, and which parts of the backup are from another time. */
static void print_times(const struct run *r)
{
    const struct manifest *m = &r->manifest;
    const bool has_functions = m->functions.len > 0 && r->opts->keyspaces.n == 0;
    char time[TIMESTAMP_TEXT_MAX];

    fprintf(stderr, "sennit: restoring the state at %s\n",
            timestamp_text(r->extract.time_ms, time));
    timestamp_text(r->extract.base_time_ms, time);
    for (uint32_t i = r->extract.first_of_base; i < m->n_keyspaces; i++) {
        const struct bytes mode = manifest_option(m->keyspaces[i].policy, "MODE");
        fprintf(stderr,
                "sennit: keyspace %s is MODE %.*s, and is restored as of the full backup at "
                "%s\n",
                m->keyspaces[i].name, (int)mode.len, (const char *)mode.at, time);
    }
    if (has_functions || wants_users(r))
        fprintf(stderr, "sennit: %s are restored as of the full backup at %s\n",
                !has_functions   ? "the users"
                : wants_users(r) ? "the functions and users"
                                 : "the functions",
                time);
}

/* Reads the manifest, or builds one for a continuous backup. */
static bool open_backup(struct run *r)
{
    const struct options *w = r->opts;

    r->is_continuous = archive_dir_exists(w->dir);
    if (r->is_continuous) {
        if (!extract_plan(&r->extract, &r->mem, w->dir, w->time_ms, &w->keyspaces, &r->manifest))
            return fail(r, "nothing was restored");
        print_times(r);
    } else if (!backup_dir_open(&r->dir, &r->mem, w->dir, &r->manifest)) {
        return fail(r, r->dir.error);
    } else if (w->time_ms != 0) {
        problem("%s is not a continuous backup; omit --to", w->dir);
        return false;
    }
    if (!has_keyspaces(r)) return false;
    if (w->new_name != NULL) rename_keyspace(r);
    return true;
}

/* Makes the shard files readable, and verifies them. */
static bool prepare_shards(struct run *r)
{
    if (r->is_continuous && !extract_run(&r->extract, r->opts->work_dir, &r->manifest, &r->dir))
        return false;
    r->dir.new_prefix = r->opts->new_name;
    r->dir.has_old_prefix = r->had_prefix;
    return each_shard(r, "verified", check_shard);
}

static int restore(struct run *r)
{
    const uint64_t began_ms = clock_ms();

    if (!open_backup(r)) return 1;
    if (!link_open(&r->link, &r->opts->target, LINK_TIMEOUT_MS) ||
        !link_layout(&r->link, &r->mem, &r->before))
        return problem("%s", r->link.error);
    r->tallies = mem_alloc_zeroed(&r->mem, r->manifest.n_keyspaces * sizeof *r->tallies);
    if (!may_begin(r)) return 1;
    if (!can_be_finished(r) || !may_load_users(r)) return problem("nothing was restored");
    if (!is_confirmed(r)) return 1;
    if (!prepare_shards(r)) return problem("nothing was restored");
    if (!load_functions(r)) return problem("no key was restored");
    if (!load_all(r) || !load_users(r)) {
        const struct load_tally sum = sum_of(r);
        progress_hide(&r->progress);
        return problem("the restore is not complete: %llu keys were set; run it again "
                       "with %s to resume",
                       (unsigned long long)sum.set,
                       r->opts->overwrite ? "--overwrite" : "--continue");
    }
    print_result(r, (double)(clock_ms() - began_ms) / 1000);
    const uint64_t conflicts = sum_of(r).conflicts;
    if (conflicts == 0) return 0;
    return problem("%llu keys were not restored: they already exist with a different value or TTL, "
                   "or have too many sibling values; --overwrite replaces existing keys",
                   (unsigned long long)conflicts);
}

/* ---- the command line ---- */

static int check_new_name(const struct options *w)
{
    if (w->new_name == NULL) return 0;
    if (w->keyspaces.n != 1) return usage_error("restore: --as needs exactly one --keyspace");
    if (!manifest_is_name(bytes_of_str(w->new_name)) || strcmp(w->new_name, "default") == 0)
        return usage_error("restore: invalid --as '%s': expected the name of a keyspace other "
                           "than default",
                           w->new_name);
    return 0;
}

static int read_options(struct options *w, int n, const char *const *args)
{
    const char *time = NULL;
    const struct option options[] = {{"--to", .value = &time, .wants = "a time"},
                                     {"--as", .value = &w->new_name, .wants = "a name"},
                                     {"--work-dir", .value = &w->work_dir, .wants = "a directory"},
                                     {"--continue", .set = &w->resume},
                                     {"--overwrite", .set = &w->overwrite},
                                     {"--keyspace", .values = &w->keyspaces, .wants = "a name"},
                                     {"--yes", .set = &w->yes},
                                     {"--no-users", .set = &w->without_users},
                                     {"--no-regions", .set = &w->without_regions},
                                     {"--json", .set = &w->json}};
    const struct grammar grammar = {"restore", options, sizeof options / sizeof *options,
                                    &w->target};
    struct words words;

    const int wrong = read_words(&grammar, n, args, &words);
    if (wrong != 0) return wrong;
    if (words.n == 0) return usage_error("restore: missing directory; see `sennit restore --help`");
    if (words.n > 1) return usage_error("restore: too many arguments: expected one directory");
    if (w->resume && w->overwrite)
        return usage_error("restore: --continue keeps existing keys and --overwrite "
                           "replaces them; use only one");
    const char *why = time != NULL ? timestamp_parse(time, &w->time_ms) : NULL;
    if (why != NULL) return usage_error("restore: invalid --to '%s': %s", time, why);
    w->dir = words.all[0];
    return check_new_name(w);
}

int command_restore(int n, const char *const *args)
{
    static struct run run;
    struct options opts = {.target = target_default()};

    if (wants_help(n, args)) {
        fputs(help, stdout);
        return 0;
    }
    const int wrong = read_options(&opts, n, args);
    if (wrong != 0) return wrong;

    run.opts = &opts;
    run.mem = memory_new_allocator(0);
    run.dir.fd = -1;
    run.manifest = run.before = manifest_new(&run.mem);
    const int code = restore(&run);
    if (run.tallies != NULL)
        mem_free(&run.mem, run.tallies, run.manifest.n_keyspaces * sizeof *run.tallies);
    link_close(&run.link);
    backup_dir_close(&run.dir);
    if (run.is_continuous) extract_free(&run.extract);
    manifest_free(&run.manifest);
    manifest_free(&run.before);
    return code;
}
