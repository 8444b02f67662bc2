/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit restore`, which loads a backup into a running cluster with ordinary
 * commands.
 *
 *    1. Verify the backup, and check that each key will land in its original keyspace, and that
 *       the keys suit the regions, modes and size limits there (key_loader/capacity.h).
 *    2. Restore the function libraries, and create the keyspaces.
 *    3. Set the keys (load.h).
 *    4. Check the key counts.
 *    5. Restore the users, in one command. This comes last, because it may change or
 *       disable the user of the restore's own connections.
 *
 * A continuous backup is first turned into an ordinary one (backup/archive/read/extract.h).
 *
 * Nothing is changed until step 1 has succeeded. The restored keys are new writes in the
 * target cluster's logs; the log positions of the source cluster are not carried over. */
#include "backup/restore/restore.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "backup/archive/archive.h"
#include "backup/archive/read/extract.h"
#include "backup/load.h"
#include "backup/metadata.h"
#include "backup/restore/restore_warnings.h"
#include "base/hex.h"
#include "base/minmax.h"
#include "base/text.h"
#include "context/shell_command.h"
#include "host/os/clock.h"
#include "host/os/memory.h"
#include "libclient/hints.h"
#include "libclient/output/json_print.h"
#include "libclient/report.h"
#include "libclient/warnings.h"
#include "mirror/feed/completeness_text.h"

enum {
    RETRY_TIMEOUT_MS = 60000,
    RETRY_PAUSE_MS = 200,
    KEY_COUNT_TIMEOUT_MS = 10000,
    WRITABLE_TIMEOUT_MS = 3000,
};

struct restore_run {
    const struct restore_options *opts;
    struct mem mem;
    struct cluster_link link;
    struct backup_dir dir;
    struct manifest manifest;
    bool is_continuous;
    struct archive_extraction extract; /* Valid if `is_continuous` is set. */
    /* With --as: the index of the renamed keyspace, and whether its keys had a prefix. */
    uint32_t renamed_keyspace;
    bool had_prefix;
    /* The target cluster's keyspaces and shards before the restore. */
    struct manifest initial_layout;
    /* The counts of restored, existing and skipped keys, with one element per keyspace of
     * the backup. */
    struct load_counts *tallies;
    struct backup_loader loader;
    struct load_capacity capacity;
    uint64_t longest_value_bytes; /* The longest string or part among the verified keys. */
    struct progress_line progress;
    bool is_prefix_taken; /* A keyspace cannot be created, so repeating the restore is useless. */
};

static bool is_keyspace_selected(const struct restore_run *r, uint32_t keyspace)
{
    const struct restore_options *opts = r->opts;

    if (opts->new_name != NULL) return keyspace == r->renamed_keyspace;
    return opts->keyspaces.n == 0 ||
           arg_list_contains(&opts->keyspaces, r->manifest.keyspaces[keyspace].name);
}

/* Returns the index of the backed-up keyspace `k` in `layout`, which lists the target cluster's
 * keyspaces. Returns layout->n_keyspaces if the cluster has no keyspace of that name. */
static uint32_t find_keyspace_in_layout(const struct manifest *layout,
                                        const struct manifest_keyspace_entry *k)
{
    return manifest_find_keyspace(layout, bytes_of_str(k->name));
}

/* An existing keyspace normally keeps its policy, because the user created it on purpose. But
 * `default` exists in every cluster, so it gets the backup's policy, unless only some keys return. */
static bool replaces_policy(const struct restore_run *r, const struct manifest_keyspace_entry *k)
{
    return strcmp(k->name, "default") == 0 && r->opts->patterns.n == 0;
}

static uint64_t count_keyspace_keys(const struct manifest *layout,
                                    const struct manifest_keyspace_entry *k)
{
    const uint32_t at = find_keyspace_in_layout(layout, k);
    uint64_t keys = 0;

    for (uint32_t i = 0; i < layout->n_shards; i++)
        if (layout->shards[i].keyspace == at) keys += layout->shards[i].n_keys;
    return keys;
}

/* ---- checking the options ---- */

static bool check_selected_keyspaces_exist(const struct restore_run *r)
{
    for (int i = 0; i < r->opts->keyspaces.n; i++) {
        const struct bytes name = bytes_of_str(r->opts->keyspaces.items[i]);
        if (manifest_find_keyspace(&r->manifest, name) < r->manifest.n_keyspaces) continue;
        return print_failure("backup %s has no keyspace '%s'", r->opts->dir,
                             r->opts->keyspaces.items[i]);
    }
    return true;
}

/* Applies --as to the manifest. A numbered database becomes a keyspace with a prefix. */
static void rename_keyspace(struct restore_run *r)
{
    struct manifest *m = &r->manifest;
    const uint32_t same_name_index = manifest_find_keyspace(m, bytes_of_str(r->opts->new_name));

    r->renamed_keyspace = manifest_find_keyspace(m, bytes_of_str(r->opts->keyspaces.items[0]));
    struct manifest_keyspace_entry *k = &m->keyspaces[r->renamed_keyspace];
    r->had_prefix = manifest_keyspace_has_prefix(k);
    if (same_name_index < m->n_keyspaces) m->keyspaces[same_name_index].name[0] = 0;
    snprintf(k->name, sizeof k->name, "%s", r->opts->new_name);

    const char *option = strstr(k->policy, " DATABASE ");
    if (option == NULL) return;
    const struct bytes number = manifest_policy_option(k->policy, "DATABASE");
    struct buf policy = buf_new(&r->mem);
    buf_putf(&policy, "%.*s%s", (int)(option - k->policy), k->policy,
             (const char *)number.at + number.len);
    manifest_set_policy(m, k, buf_bytes(&policy));
    buf_free(&policy);
}

static bool check_target_keyspaces_empty(struct restore_run *r)
{
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++) {
        const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[i];
        const uint64_t keys = count_keyspace_keys(&r->initial_layout, k);
        if (!is_keyspace_selected(r, i) || keys == 0 || r->opts->resume || r->opts->overwrite)
            continue;
        return print_failure(
            "keyspace %s already holds %llu keys; use --continue to resume an "
            "interrupted restore, or --overwrite to replace keys with the same name",
            k->name, (unsigned long long)keys);
    }
    return true;
}

/* ---- checking that the restore can succeed ---- */

/* Returns the value of `option` in a policy, or 0 if that value is not a number. */
static unsigned policy_option_number(const char *policy, const char *option)
{
    int64_t n;

    return parse_i64(manifest_policy_option(policy, option), &n) ? (unsigned)n : 0;
}

/* Returns whether a keyspace other than `default` has the DATABASE option. Such a
 * keyspace holds a whole database, and its name is not a key prefix. */
static bool is_numbered_database(const struct manifest_keyspace_entry *k)
{
    return !manifest_keyspace_has_prefix(k) && strcmp(k->name, "default") != 0;
}

/* Returns the database to SELECT for the keys of `k`. Keyspaces with a prefix are in the
 * same database as the cluster's `default` keyspace. */
static unsigned target_database_number(const struct restore_run *r,
                                       const struct manifest_keyspace_entry *k)
{
    return manifest_keyspace_database(&r->initial_layout, k);
}

/* Returns whether the keys of `k` can be restored into their original database, where
 * clients expect them. Otherwise prints the clash with an existing keyspace. */
static bool check_database_matches(const struct restore_run *r,
                                   const struct manifest_keyspace_entry *k)
{
    for (uint32_t i = 0; i < r->initial_layout.n_keyspaces; i++) {
        const struct manifest_keyspace_entry *existing = &r->initial_layout.keyspaces[i];
        const bool same = target_database_number(r, k) == target_database_number(r, existing) &&
                          manifest_keyspace_has_prefix(k) == manifest_keyspace_has_prefix(existing);
        if (strcmp(k->name, existing->name) == 0 ? same : !same || manifest_keyspace_has_prefix(k))
            continue;
        return print_failure(
            "keyspace %s is %sdatabase %u in the backup, but %s is %sdatabase %u in this "
            "cluster; resolve the mismatch with SWAPDB or `sennit keyspace drop`",
            k->name, manifest_keyspace_has_prefix(k) ? "a prefix in " : "",
            target_database_number(r, k), existing->name,
            manifest_keyspace_has_prefix(existing) ? "a prefix in " : "",
            target_database_number(r, existing));
    }
    return true;
}

/* Returns the policy that keyspace `k` will have after the restore. An existing keyspace
 * keeps its own policy, except for `default`. */
static const char *policy_after_restore(const struct restore_run *r,
                                        const struct manifest_keyspace_entry *k)
{
    const uint32_t at = find_keyspace_in_layout(&r->initial_layout, k);

    return at == r->initial_layout.n_keyspaces || replaces_policy(r, k)
               ? k->policy
               : r->initial_layout.keyspaces[at].policy;
}

/* Returns false and prints the reason if keyspace `k` exists and stays unwritable for
 * WRITABLE_TIMEOUT_MS, which is longer than an election takes. */
static bool check_keyspace_writable(struct restore_run *r, const struct manifest_keyspace_entry *k)
{
    const struct retry retry = retry_begin(WRITABLE_TIMEOUT_MS, RETRY_PAUSE_MS);

    if (find_keyspace_in_layout(&r->initial_layout, k) == r->initial_layout.n_keyspaces)
        return true;
    for (;;) {
        const struct resp_value *reply = link_call_checked(
            &r->link, COMMAND_WORDS("KEYSPACE", "HEALTH", k->name));
        if (reply == NULL || reply->kind != VALUE_ARRAY || reply->n == 0)
            /* Older servers do not support KEYSPACE HEALTH, so skip the check as long as
             * the cluster is reachable. */
            return r->link.is_open || link_reconnect(&r->link);
        const struct resp_value *health = value_array_at(reply, 0);
        const struct resp_value *writable = value_map_get(health, "writable");
        if (writable == NULL || writable->integer != 0) return true;
        if (retry_wait(&retry)) continue;
        const struct bytes why = row_get_text(health, "summary"),
                           advice = row_get_text(health, "help");
        return print_failure("%.*s; %.*s", BYTES_ARGS(why), BYTES_ARGS(advice));
    }
}

static bool has_server_in_region(const struct resp_value *servers, struct bytes region)
{
    FOR_ELEMENTS (row, servers)
        if (bytes_equal(row_get_text(row, "region"), region) &&
            row_text_equals(row, "state", "active"))
            return true;
    return false;
}

/* Returns whether `servers`, a reply to SERVER LIST, has every region that keyspace `k`
 * will get from the backup. Otherwise prints the first missing region. */
static bool check_regions_exist(const struct restore_run *r,
                                const struct manifest_keyspace_entry *k,
                                const struct resp_value *servers)
{
    static const char option[] = " REGIONS ";
    const char *at = strstr(k->policy, option);

    if (at == NULL || r->opts->without_regions || policy_after_restore(r, k) != k->policy)
        return true;
    for (at += sizeof option - 1;; at++) {
        const int len = (int)strcspn(at, ":, ");
        if (!has_server_in_region(servers, (struct bytes){(const uint8_t *)at, (size_t)len}))
            return print_failure(
                "keyspace %s has replicas in region '%.*s', but this cluster has no "
                "server there; add one, or pass --no-regions",
                k->name, len, at);
        at += strcspn(at, ", ");
        if (*at != ',') return true;
    }
}

static bool check_cluster_requirements(struct restore_run *r)
{
    const struct resp_value *servers = link_call_checked(&r->link, COMMAND_WORDS("SERVER", "LIST"));
    if (servers == NULL || servers->kind != VALUE_ARRAY) return print_failure("%s", r->link.error);
    const uint32_t n = servers->n;

    /* The next request invalidates `servers`, so this check comes first. */
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++)
        if (is_keyspace_selected(r, i) &&
            !check_regions_exist(r, &r->manifest.keyspaces[i], servers))
            return false;
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++) {
        const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[i];
        const unsigned acks = policy_option_number(policy_after_restore(r, k), "ACK");
        if (!is_keyspace_selected(r, i)) continue;
        if (acks >= n)
            return print_failure("keyspace %s needs %u servers for each write (ACK %u), but this "
                                 "cluster has %u; add servers, or set a smaller ACK with `sennit "
                                 "keyspace create` or `alter`",
                                 k->name, acks + 1, acks, n);
        if (!check_database_matches(r, k) || !check_keyspace_writable(r, k)) return false;
    }
    return true;
}

/* Records the options that keyspace `k` has in the backup and after the restore. Returns false if
 * the restore would store the backup's keys, or existing ones, outside their REGIONS. */
static bool admit_keyspace_options(struct restore_run *r, const struct manifest_keyspace_entry *k)
{
    struct keyspace_capacity *c = capacity_keyspace(&r->capacity, k->name);
    struct move move = {.kind = MOVE_RESTORE,
                        .keyspace = k->name,
                        .from = &c->from,
                        .to = &c->to,
                        .ignores_regions = r->opts->without_regions};

    c->from = policy_from_text(&r->mem, k->policy);
    c->to = policy_overlay_text(&r->mem, c->current, policy_after_restore(r, k));
    if (!tool_admit_move(&r->mem, &move)) return false;
    move.from = &c->current;
    return !c->has_keys || tool_admit_move(&r->mem, &move);
}

static bool admit_all_options(struct restore_run *r)
{
    r->capacity = capacity_open(&r->mem, MOVE_RESTORE, &r->link, &r->initial_layout,
                                r->manifest.n_keyspaces);
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++)
        if (is_keyspace_selected(r, i) && !admit_keyspace_options(r, &r->manifest.keyspaces[i]))
            return false;
    return true;
}

/* Returns the name of the keyspace that `key` will belong to after the restore. This is
 * the text before the first ':' if such a keyspace exists or will be created, and
 * otherwise "default". */
static struct bytes keyspace_name_after_restore(const struct restore_run *r, struct bytes key)
{
    const struct bytes name = manifest_key_prefix(key);
    const uint32_t at = manifest_find_keyspace(&r->manifest, name);
    const bool will_be_created = at < r->manifest.n_keyspaces && is_keyspace_selected(r, at) &&
                                 manifest_keyspace_has_prefix(&r->manifest.keyspaces[at]);
    const uint32_t old = manifest_find_keyspace(&r->initial_layout, name);
    const bool exists = old < r->initial_layout.n_keyspaces &&
                        manifest_keyspace_has_prefix(&r->initial_layout.keyspaces[old]);
    return will_be_created || exists ? name : BYTES_OF("default");
}

static bool check_key_stays_in_keyspace(struct restore_run *r,
                                        const struct manifest_keyspace_entry *original,
                                        struct bytes key)
{
    const struct bytes new_keyspace = keyspace_name_after_restore(r, key);
    char text[LOAD_KEY_TEXT_MAX];

    if (bytes_equal_str(new_keyspace, original->name) || is_numbered_database(original))
        return true;
    return print_failure("key '%s' of keyspace %s would belong to keyspace %.*s in this cluster; "
                         "restore into a cluster with the same keyspaces",
                         load_format_key(key, text), original->name, BYTES_ARGS(new_keyspace));
}

/* Counts the key whose records have been read, unless the restore will skip it as expired. */
static void count_verified_key(struct keyspace_capacity *c, const struct key_shape *key,
                               bool is_expired)
{
    if (key->type != ITEM_NONE && !is_expired) capacity_add_key(c, key);
}

static bool verify_shard_file(struct restore_run *r, const struct manifest_shard *shard)
{
    const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[shard->keyspace];
    struct keyspace_capacity *capacity = capacity_keyspace(&r->capacity, k->name);
    const int64_t now_ms = r->opts->keeps_ttl ? shard->time_ms : clock_wall().ms;
    struct key_shape key = {0};
    struct buf pieces = buf_new(&r->mem);
    struct backup_key_part part = {0};
    struct shard_reader reader;
    struct backup_record record;
    uint64_t reported_offset = 0;
    bool end = false, is_expired = false;
    bool ok = shard_reader_open(&reader, &r->dir, shard) || print_failure("%s", r->dir.error);

    while (ok && !end) {
        ok = shard_reader_next(&reader, &record, &end) || print_failure("%s", r->dir.error);
        if (!ok || end) break;
        const bool is_key = record.kind == BACKUP_KEY;
        if (record.kind == BACKUP_PART) part = record.part;
        if (is_key && part.n_before == 0) {
            count_verified_key(capacity, &key, is_expired);
            is_expired = record.expires_at_ms != 0 && record.expires_at_ms < now_ms;
        }
        if (is_key) {
            ok = check_key_stays_in_keyspace(r, k, record.key) &&
                 (backup_read_collection_pieces(&reader, &record, &pieces) ||
                  print_failure("%s", r->dir.error));
            if (ok) backup_key_add_record(&key, &r->mem, &record, part);
            r->longest_value_bytes = max_u64(r->longest_value_bytes, record.length);
            part = (struct backup_key_part){0};
        }
        progress_add(&r->progress, is_key, reader.position.offset - reported_offset);
        reported_offset = reader.position.offset;
    }
    count_verified_key(capacity, &key, is_expired);
    shard_reader_close(&reader);
    buf_free(&pieces);
    return ok;
}

/* ---- keyspaces ---- */

/* Decodes a hex string in place. */
static void hex_decode_in_place(struct mem *mem, char *digits)
{
    struct buf text = buf_new(mem);

    if (hex_decode(bytes_of_str(digits), &text)) {
        memcpy(digits, text.at, text.len);
        digits[text.len] = 0;
    }
    buf_free(&text);
}

/* Returns whether the restore leaves out `option` from the backup's policy of `k`. */
static bool is_option_omitted(const struct restore_run *r, const struct manifest_keyspace_entry *k,
                              const char *option)
{
    const uint32_t at = find_keyspace_in_layout(&r->initial_layout, k);

    if (strcmp(option, "REGIONS") == 0 || strcmp(option, "SURVIVE") == 0)
        return r->opts->without_regions;
    if (at == r->initial_layout.n_keyspaces) return false;
    /* If the existing keyspace has REGIONS, omit these options, because a restore must not remove
     * the restriction on where the keys are stored. */
    if (strcmp(option, "REPLICAS") == 0 || strcmp(option, "LEARNERS") == 0)
        return strstr(r->initial_layout.keyspaces[at].policy, " REGIONS ") != NULL;
    return strcmp(option, "SHARDS") == 0 || strcmp(option, "DATABASE") == 0;
}

/* Builds the arguments of KEYSPACE CREATE or ALTER, and returns their number. Splits
 * `policy`, a copy of k->policy, in place. */
static int build_keyspace_args(struct restore_run *r, const char *verb,
                               const struct manifest_keyspace_entry *k, char *policy,
                               const char *args[LINK_ARGS_MAX])
{
    char *rest = NULL;
    int n = 3;

    args[0] = "KEYSPACE";
    args[1] = verb;
    args[2] = k->name;
    for (const char *option = strtok_r(policy, " ", &rest); option != NULL;
         option = strtok_r(NULL, " ", &rest)) {
        char *value = strtok_r(NULL, " ", &rest);
        if (value == NULL || n + 2 > LINK_ARGS_MAX) break;
        if (is_option_omitted(r, k, option)) continue;
        if (strcmp(option, "SCRIPT") == 0) hex_decode_in_place(&r->mem, value);
        args[n++] = option;
        args[n++] = value;
    }
    return n;
}

/* Returns whether keyspace `k` exists. The caller needs this when a retried KEYSPACE
 * CREATE fails, because the earlier attempt may have succeeded although its reply was
 * lost. Preserves link.error. */
static bool keyspace_exists(struct restore_run *r, const struct manifest_keyspace_entry *k)
{
    char error[LINK_ERROR_MAX];

    memcpy(error, r->link.error, sizeof error);
    const bool exists = link_call_checked(&r->link, COMMAND_WORDS("KEYSPACE", "INFO", k->name)) !=
                        NULL;
    memcpy(r->link.error, error, sizeof error);
    return exists;
}

/* Explains the error KEYSEXIST of the KEYSPACE CREATE in `args`. The suggested command has the
 * backup's options, because a restore keeps the options of an existing keyspace. */
static bool report_taken_prefix(struct restore_run *r, int n, const char *const *args)
{
    char server[CONFIG_ENDPOINT_TEXT_MAX];

    r->is_prefix_taken = true;
    print_problem("cannot create keyspace %s: keyspace 'default' has keys that start with '%s:'; "
                  "no key was restored",
                  args[2], args[2]);
    /* ADOPT would move keys that are in use into a keyspace that is usually dropped again. */
    if (r->opts->new_name != NULL) return print_failure("give --as another name");
    struct buf command = buf_new(&r->mem);
    buf_putf(&command, "sennit keyspace create");
    for (int i = 2; i < n; i++) {
        buf_put_u8(&command, ' ');
        if (shell_put_word(&command, bytes_of_str(args[i]))) continue;
        /* Only the value of SCRIPT can have line breaks. */
        buf_put_u8(&command, '\'');
        for (const char *c = args[i]; *c != 0; c++)
            if (*c == '\'')
                buf_putf(&command, "'\\''");
            else
                buf_put_u8(&command, (uint8_t)*c < ' ' && *c != '\n' ? ' ' : (uint8_t)*c);
        buf_put_u8(&command, '\'');
    }
    endpoint_format(&r->link.servers[r->link.current], server);
    buf_putf(&command, " ADOPT --server ");
    if (!shell_put_word(&command, bytes_of_str(server))) buf_putf(&command, "HOST:PORT");
    const struct bytes adapted = hints_adapt_command(buf_bytes(&command));
    fprintf(stderr,
            "sennit: create the keyspace with this command, which moves those keys into it:\n"
            "        %.*s\n"
            "sennit: then repeat the restore with --continue to keep their values, or with "
            "--overwrite to prefer the backup's values\n",
            BYTES_ARGS(adapted));
    buf_free(&command);
    return false;
}

static bool send_keyspace_command(struct restore_run *r, const char *verb,
                                  const struct manifest_keyspace_entry *k)
{
    char policy[MANIFEST_POLICY_MAX + 1];
    const char *args[LINK_ARGS_MAX];
    const struct retry retry = retry_begin(RETRY_TIMEOUT_MS, RETRY_PAUSE_MS);
    bool is_outcome_unknown = false;

    memcpy(policy, k->policy, strlen(k->policy) + 1);
    const int n = build_keyspace_args(r, verb, k, policy, args);
    for (;;) {
        const struct resp_value *reply = r->link.is_open || link_reconnect(&r->link)
                                             ? link_call(&r->link, n, args)
                                             : NULL;
        if (reply != NULL && reply->kind != VALUE_ERROR) return true;
        if (reply != NULL && has_error_code(reply, "KEYSEXIST"))
            return report_taken_prefix(r, n, args);
        const bool is_transient = reply == NULL || is_transient_error(reply);
        is_outcome_unknown = is_outcome_unknown || reply == NULL ||
                             has_error_code(reply, "UNCERTAIN");
        if (reply != NULL) link_fail(&r->link, "%.*s", BYTES_ARGS(reply->text));
        if (!is_transient && is_outcome_unknown && keyspace_exists(r, k)) return true;
        if (!is_transient || !retry_wait(&retry)) break;
    }
    return print_failure("keyspace %s: %s", k->name, r->link.error);
}

static bool create_or_alter_keyspace(struct restore_run *r, const struct manifest_keyspace_entry *k)
{
    const uint32_t at = find_keyspace_in_layout(&r->initial_layout, k);

    if (at == r->initial_layout.n_keyspaces) return send_keyspace_command(r, "CREATE", k);
    if (strcmp(r->initial_layout.keyspaces[at].policy, k->policy) == 0) return true;
    if (replaces_policy(r, k)) return send_keyspace_command(r, "ALTER", k);
    print_note("keyspace %s already exists and keeps its policy: %s", k->name,
               r->initial_layout.keyspaces[at].policy);
    return true;
}

/* ---- loading and counting the keys ---- */

static bool restore_shard_keys(struct restore_run *r, const struct manifest_shard *shard)
{
    const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[shard->keyspace];

    r->loader.capacity = capacity_keyspace(&r->capacity, k->name);
    /* The caller has set the counts of a comparison, which needs only keyspaces with keys. */
    if (r->loader.load.compare_only && !r->loader.capacity->has_keys) return true;
    if (!r->loader.load.compare_only) r->loader.load.counts = &r->tallies[shard->keyspace];
    r->loader.strict = strstr(policy_after_restore(r, k), " STRICT yes") != NULL;
    r->loader.has_whole_documents = strstr(policy_after_restore(r, k), " DOCUMENTS whole") != NULL;
    return load_select_database(&r->loader.load, target_database_number(r, k)) &&
           backup_load_shard(&r->loader, shard);
}

static bool visit_selected_shards(struct restore_run *r, const char *what,
                                  bool (*visit)(struct restore_run *r,
                                                const struct manifest_shard *shard))
{
    uint64_t size = 0;

    for (uint32_t i = 0; i < r->manifest.n_shards; i++)
        if (is_keyspace_selected(r, r->manifest.shards[i].keyspace))
            size += r->manifest.shards[i].file_bytes;
    r->progress = progress_begin(what, 0, size);
    for (uint32_t i = 0, n_prefetched = 0; i < r->manifest.n_shards; i++) {
        for (; n_prefetched < min_u64(i + OBJECTS_AHEAD, r->manifest.n_shards); n_prefetched++)
            if (is_keyspace_selected(r, r->manifest.shards[n_prefetched].keyspace))
                shard_file_prefetch(&r->dir, r->manifest.shards[n_prefetched].shard);
        if (is_keyspace_selected(r, r->manifest.shards[i].keyspace) &&
            !visit(r, &r->manifest.shards[i]))
            return false;
    }
    progress_hide();
    return true;
}

/* Returns whether a keyspace's key count is plausible after the restore. Keys with a TTL
 * may have expired since. With --continue or --overwrite, the keyspace may also have
 * other keys. */
static bool is_key_count_plausible(const struct restore_run *r, const struct manifest *layout,
                                   uint32_t keyspace)
{
    const struct load_counts *t = &r->tallies[keyspace];
    const uint64_t keys = count_keyspace_keys(layout, &r->manifest.keyspaces[keyspace]);

    if (keys < t->without_ttl) return false;
    return keys <= t->written + t->identical || r->opts->resume || r->opts->overwrite;
}

static bool verify_key_counts(struct restore_run *r)
{
    const struct retry retry = retry_begin(KEY_COUNT_TIMEOUT_MS, RETRY_PAUSE_MS);
    uint32_t mismatched;
    uint64_t keys = 0;
    bool has_layout;

    do {
        struct manifest layout;

        mismatched = r->manifest.n_keyspaces;
        has_layout = (r->link.is_open || link_reconnect(&r->link)) &&
                     link_fetch_layout(&r->link, &r->mem, &layout);
        if (!has_layout) continue;
        for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++) {
            if (!is_keyspace_selected(r, i) || is_key_count_plausible(r, &layout, i)) continue;
            mismatched = i;
            keys = count_keyspace_keys(&layout, &r->manifest.keyspaces[i]);
        }
        manifest_free(&layout);
        if (mismatched == r->manifest.n_keyspaces) return true;
    } while (retry_wait(&retry));
    if (!has_layout) return print_failure("%s", r->link.error);
    const struct load_counts *t = &r->tallies[mismatched];

    return print_failure("keyspace %s holds %" PRIu64 " keys, but %" PRIu64
                         " were restored; either "
                         "another client is writing to it, or keys were lost",
                         r->manifest.keyspaces[mismatched].name, keys, t->written + t->identical);
}

static struct load_counts sum_tallies(const struct restore_run *r)
{
    struct load_counts sum = {0};

    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++) {
        sum.written += r->tallies[i].written;
        sum.identical += r->tallies[i].identical;
        sum.expired += r->tallies[i].expired;
        sum.conflicts += r->tallies[i].conflicts;
    }
    return sum;
}

static void add_tally_json(struct buf *doc, const struct load_counts *t)
{
    json_add_uint(doc, "restored", t->written);
    json_add_uint(doc, "there", t->identical);
    json_add_uint(doc, "expired", t->expired);
    json_add_uint(doc, "conflicts", t->conflicts);
    json_add_uint(doc, "already_present", t->identical);
}

static void print_result(const struct restore_run *r, double seconds)
{
    const struct load_counts sum = sum_tallies(r);

    if (!r->opts->json) {
        printf("restored: %llu keys in %.1f s; %llu already present, %llu skipped as "
               "expired\n",
               (unsigned long long)sum.written, seconds, (unsigned long long)sum.identical,
               (unsigned long long)sum.expired);
        return;
    }
    struct buf doc = json_begin_object();
    json_open(&doc, "keyspaces", '[');
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++) {
        if (!is_keyspace_selected(r, i)) continue;
        json_open(&doc, NULL, '{');
        json_add_str(&doc, "keyspace", r->manifest.keyspaces[i].name);
        add_tally_json(&doc, &r->tallies[i]);
        json_close(&doc, '}');
    }
    json_close(&doc, ']');
    add_tally_json(&doc, &sum);
    json_add_fixed(&doc, "seconds", 3, seconds);
    json_print_object(&doc);
}

static bool restore_functions(struct restore_run *r)
{
    if (r->manifest.functions.len == 0 || r->opts->keyspaces.n > 0) return true;
    if (metadata_restore_functions(&r->link, &r->manifest.functions, r->opts->overwrite))
        return true;
    return print_failure(
        "cannot restore the function libraries: %s; --overwrite replaces libraries "
        "with the same name, and --keyspace skips all libraries",
        r->link.error);
}

static bool should_restore_users(const struct restore_run *r)
{
    return r->manifest.users.len > 0 && r->opts->keyspaces.n == 0 && !r->opts->without_users;
}

/* Checks that the users can be restored, which is the last step, before the restore changes
 * anything. */
static bool check_can_restore_users(struct restore_run *r)
{
    const struct buf no_users = buf_new(&r->mem);

    if (!should_restore_users(r) || metadata_restore_users(&r->link, &no_users, false)) return true;
    return print_failure("cannot restore the backup's users: %s; --no-users restores only the data",
                         r->link.error);
}

static bool restore_users(struct restore_run *r)
{
    if (!should_restore_users(r) ||
        metadata_restore_users(&r->link, &r->manifest.users, r->opts->overwrite))
        return true;
    return print_failure("cannot restore the users: %s", r->link.error);
}

/* Prints the side effects of restoring keyspace `i`. Returns whether there are any. */
static bool warn_about_keyspace(struct restore_run *r, uint32_t i)
{
    const struct manifest_keyspace_entry *k = &r->manifest.keyspaces[i];
    const uint32_t at = find_keyspace_in_layout(&r->initial_layout, k);
    const bool exists = at < r->initial_layout.n_keyspaces;
    char policy[MANIFEST_POLICY_MAX + 1];
    const char *args[LINK_ARGS_MAX];

    if (exists && strcmp(r->initial_layout.keyspaces[at].policy, k->policy) == 0) return false;
    if (exists && !replaces_policy(r, k)) return false;
    memcpy(policy, k->policy, strlen(k->policy) + 1);
    const int n = build_keyspace_args(r, exists ? "ALTER" : "CREATE", k, policy, args);
    return r->link.is_open && print_dry_run_warnings(&r->link.client, n, args);
}

/* Prints the side effects of the restore, and returns whether to proceed. */
static bool confirm_restore(struct restore_run *r)
{
    const struct restore_options *opts = r->opts;
    bool has_warned = false;

    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++)
        has_warned |= is_keyspace_selected(r, i) && warn_about_keyspace(r, i);
    has_warned |= should_restore_users(r) &&
                  restore_warn_about_users(&r->link, &r->manifest.users, opts->overwrite);
    if (!opts->overwrite) return confirm_if_warned(has_warned, opts->yes);
    return confirm_action(opts->yes,
                          "This replaces existing %s with the %s of the same name in %s%s.",
                          should_restore_users(r) ? "keys and users" : "keys",
                          should_restore_users(r) ? "ones" : "keys", opts->dir,
                          opts->patterns.n > 0 ? ", if they match" : "");
}

static bool begin_load(struct restore_run *r, struct key_loader load)
{
    load.link = &r->link;
    load.mem = &r->mem;
    load.progress = &r->progress;
    r->loader.dir = &r->dir;
    r->loader.patterns = r->opts->patterns.n > 0 ? &r->opts->patterns : NULL;
    r->loader.limits = &r->capacity;
    r->loader.keeps_ttl = r->opts->keeps_ttl;
    r->loader.load = load;
    return load_begin(&r->loader.load);
}

static bool can_send_longest_value(struct restore_run *r)
{
    if (r->longest_value_bytes <= LOAD_ALWAYS_ALLOWED_BYTES) return true;
    const struct load_value_limit limit = load_lift_value_limit(&r->link);
    if (r->longest_value_bytes <= limit.bytes) return true;
    return print_failure("a value of %llu bytes exceeds %s",
                         (unsigned long long)r->longest_value_bytes, limit.cause);
}

/* Checks that the verified keys suit their modes and limits. */
static bool admit_keys(struct restore_run *r)
{
    struct load_counts unused = {0};

    if (!capacity_check(&r->capacity) || !can_send_longest_value(r)) return false;
    if (!capacity_needs_comparison(&r->capacity)) return true;
    const bool ok = begin_load(r, (struct key_loader){.counts = &unused, .compare_only = true}) &&
                    visit_selected_shards(r, "compared", restore_shard_keys);
    load_end(&r->loader.load);
    return ok && capacity_check_missing_keys(&r->capacity);
}

static bool watch_capacity(void *run)
{
    return capacity_watch(&((struct restore_run *)run)->capacity, false);
}

static bool restore_keyspaces_and_keys(struct restore_run *r)
{
    for (uint32_t i = 0; i < r->manifest.n_keyspaces; i++)
        if (is_keyspace_selected(r, i) && !create_or_alter_keyspace(r, &r->manifest.keyspaces[i]))
            return false;
    const struct key_loader load = {
        .overwrite = r->opts->overwrite, .before_send = watch_capacity, .context = r};
    const bool ok = begin_load(r, load) &&
                    visit_selected_shards(r, "restored", restore_shard_keys) &&
                    capacity_watch(&r->capacity, true) && verify_key_counts(r);
    load_print_conflicts(&r->loader.load);
    load_end(&r->loader.load);
    return ok;
}

static bool open_one_time_backup(struct restore_run *r)
{
    if (!backup_dir_init(&r->dir, &r->mem, r->opts->dir, r->opts->key_file)) return false;
    if (r->opts->allows_unencrypted) object_store_allow_unencrypted(r->dir.store);
    object_store_set_cache(r->dir.store, extract_work_dir(r->opts->work_dir));
    return backup_dir_read_manifest(&r->dir, &r->manifest);
}

/* Reads the manifest, or builds one for a continuous backup. */
static bool open_backup(struct restore_run *r)
{
    const struct restore_options *opts = r->opts;
    const struct extract_options extraction = {
        opts->dir,           opts->key_file,           opts->time_ms, &opts->keyspaces,
        opts->without_users, opts->allows_unencrypted, opts->work_dir};
    const enum archive_presence presence = archive_probe(opts->dir);

    if (presence == ARCHIVE_UNREACHABLE) return false;
    r->is_continuous = presence == ARCHIVE_PRESENT;
    if (r->is_continuous) {
        if (!extract_plan_restore(&r->extract, &extraction, &r->manifest))
            return print_failure("nothing was restored");
    } else if (!open_one_time_backup(r)) {
        return print_failure("%s", r->dir.error);
    } else if (opts->time_ms != 0) {
        return print_failure("%s is not a continuous backup; omit --to", opts->dir);
    }
    if (!check_selected_keyspaces_exist(r)) return false;
    warn_about_backup_exception(&r->manifest.completeness);
    if (opts->new_name != NULL) rename_keyspace(r);
    return true;
}

/* Makes the shard files readable, and verifies them. */
static bool prepare_shard_files(struct restore_run *r)
{
    if (r->is_continuous &&
        !extract_write_shard_files(&r->extract, r->opts->work_dir, &r->manifest, &r->dir))
        return false;
    r->dir.new_prefix = r->opts->new_name;
    r->dir.has_old_prefix = r->had_prefix;
    return visit_selected_shards(r, "verified", verify_shard_file);
}

static int run_restore(struct restore_run *r)
{
    const uint64_t start_ms = clock_ms();

    if (!open_backup(r)) return 1;
    if (!link_open(&r->link, &r->opts->target, LINK_TIMEOUT_MS) ||
        !link_fetch_layout(&r->link, &r->mem, &r->initial_layout))
        return print_problem("%s", r->link.error);
    r->tallies = mem_alloc_zeroed(&r->mem, r->manifest.n_keyspaces * sizeof *r->tallies);
    if (!check_target_keyspaces_empty(r)) return 1;
    if (!check_cluster_requirements(r) || !admit_all_options(r) || !check_can_restore_users(r))
        return print_problem("nothing was restored");
    if (!confirm_restore(r)) return 1;
    if (!prepare_shard_files(r) || !admit_keys(r)) return print_problem("nothing was restored");
    if (!restore_functions(r)) return print_problem("no key was restored");
    if (!restore_keyspaces_and_keys(r) || !restore_users(r)) {
        const struct load_counts sum = sum_tallies(r);
        progress_hide();
        if (r->is_prefix_taken) return 1;
        return print_problem("the restore is not complete: %llu keys were set; run it again "
                             "with %s to resume",
                             (unsigned long long)sum.written,
                             r->opts->overwrite || r->opts->keeps_ttl ? "--overwrite"
                                                                      : "--continue");
    }
    print_result(r, (double)(clock_ms() - start_ms) / 1000);
    const struct load_counts sum = sum_tallies(r);
    if (r->opts->patterns.n > 0 && sum.written + sum.identical + sum.expired + sum.conflicts == 0)
        return print_problem("no key of the backup matches --match");
    if (sum.conflicts == 0) return 0;
    return print_problem(
        "%llu keys were not restored: they already exist with a different value or TTL, "
        "or have too many sibling values; --overwrite replaces existing keys",
        (unsigned long long)sum.conflicts);
}

int restore_backup(const struct restore_options *opts)
{
    static struct restore_run run;

    run.opts = opts;
    run.mem = memory_new_allocator(0);
    run.manifest = run.initial_layout = manifest_new(&run.mem);
    const int code = run_restore(&run);
    if (run.tallies != NULL)
        mem_free(&run.mem, run.tallies, run.manifest.n_keyspaces * sizeof *run.tallies);
    capacity_close(&run.capacity);
    link_close(&run.link);
    backup_dir_close(&run.dir);
    if (run.is_continuous) extract_free(&run.extract);
    manifest_free(&run.manifest);
    manifest_free(&run.initial_layout);
    return code;
}
