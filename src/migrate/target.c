/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the keyspaces of the cluster that an import writes to, and resolves --db. */
#include "migrate/target.h"

#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/text.h"
#include "libclient/report.h"

enum { REFRESH_TIMEOUT_MS = 10000, RETRY_PAUSE_MS = 200 };

static struct target_keyspace parse_keyspace_entry(const struct manifest *m,
                                                   const struct manifest_keyspace_entry *k)
{
    static const char *const mode_names[] = {[TARGET_RAFT] = "raft",
                                             [TARGET_PRIMARY] = "primary",
                                             [TARGET_MULTI] = "multi",
                                             [TARGET_PAXOS] = "paxos"};
    const struct bytes evict = manifest_policy_option(k->policy, "EVICT");
    struct target_keyspace out = {
        .database = manifest_keyspace_database(m, k) % N_TARGET_DATABASES,
        .mode = TARGET_RAFT,
        .exists = true,
        .is_empty = true,
        .has_prefix = manifest_keyspace_has_prefix(k),
        .strict = bytes_equal_nocase(manifest_policy_option(k->policy, "STRICT"), "yes"),
        .evicts = evict.len > 0 && !bytes_equal_nocase(evict, "none") &&
                  !bytes_equal_nocase(evict, "noeviction")};

    memcpy(out.name, k->name, sizeof out.name);
    for (enum target_mode mode = TARGET_RAFT; mode <= TARGET_PAXOS; mode++)
        if (bytes_equal_nocase(manifest_policy_option(k->policy, "MODE"), mode_names[mode]))
            out.mode = mode;
    return out;
}

/* Adds an entry for each numbered database that has no keyspace yet. */
static void add_missing_databases(struct import_target *t, uint32_t fallback)
{
    for (unsigned database = 0; database < N_TARGET_DATABASES; database++) {
        if (t->keyspace_of_database[database] != UINT32_MAX) continue;
        struct target_keyspace *k = &t->keyspaces[t->n_keyspaces];
        *k = t->keyspaces[fallback];
        snprintf(k->name, sizeof k->name, "db%u", database);
        k->database = database;
        k->exists = false;
        k->n_keys = 0;
        k->is_empty = true;
        t->keyspace_of_database[database] = t->n_keyspaces++;
    }
}

static size_t keyspace_array_bytes(const struct import_target *t)
{
    return (t->layout.n_keyspaces + N_TARGET_DATABASES) * sizeof *t->keyspaces;
}

static bool build_keyspace_array(struct import_target *t)
{
    const struct manifest *m = &t->layout;
    const uint32_t fallback = manifest_find_keyspace(m, BYTES_OF("default"));

    if (fallback == m->n_keyspaces)
        return print_failure("the cluster has no keyspace 'default' yet; see `sennit status`");
    t->keyspaces = mem_alloc_zeroed(t->mem, keyspace_array_bytes(t));
    t->n_keyspaces = m->n_keyspaces;
    memset(t->keyspace_of_database, 0xff, sizeof t->keyspace_of_database);
    for (uint32_t i = 0; i < m->n_keyspaces; i++) {
        t->keyspaces[i] = parse_keyspace_entry(m, &m->keyspaces[i]);
        if (!t->keyspaces[i].has_prefix) t->keyspace_of_database[t->keyspaces[i].database] = i;
    }
    for (uint32_t i = 0; i < m->n_shards; i++) {
        const struct manifest_shard *shard = &m->shards[i];
        struct target_keyspace *k = &t->keyspaces[shard->keyspace];
        const bool has_leader = k->mode == TARGET_RAFT || k->mode == TARGET_PRIMARY;
        k->n_keys += shard->n_keys;
        k->n_shards++;
        if (shard->n_keys > 0 || (has_leader && shard->term.v == 0)) k->is_empty = false;
    }
    add_missing_databases(t, fallback);
    return true;
}

static bool resolve_database_rule(const struct import_target *t, const struct database_rule *rule,
                                  struct import_destination *out)
{
    const struct bytes name = bytes_of_str(rule->destination);
    const uint32_t at = manifest_find_keyspace(&t->layout, name);
    int64_t number;

    *out = (struct import_destination){0};
    if (at < t->layout.n_keyspaces) {
        out->database = t->keyspaces[at].database;
        if (t->keyspaces[at].has_prefix)
            snprintf(out->prefix, sizeof out->prefix, "%s:", rule->destination);
        return true;
    }
    if (parse_i64(name, &number) && number >= 0 && number < N_TARGET_DATABASES) {
        out->database = (unsigned)number;
        return true;
    }
    return print_failure("--db %llu=%s: the cluster has no keyspace with this name; create it with "
                         "`sennit keyspace create`, or give a database number from 0 to %d",
                         (unsigned long long)rule->source_database, rule->destination,
                         N_TARGET_DATABASES - 1);
}

static void free_keyspaces(struct import_target *t)
{
    if (t->keyspaces != NULL) mem_free(t->mem, t->keyspaces, keyspace_array_bytes(t));
    t->keyspaces = NULL;
    t->n_keyspaces = 0;
    manifest_free(&t->layout);
}

bool import_target_refresh(struct import_target *t)
{
    struct retry retry = retry_begin(REFRESH_TIMEOUT_MS, RETRY_PAUSE_MS);

    free_keyspaces(t);
    while ((!t->link.is_open && !link_reconnect(&t->link)) ||
           !link_fetch_layout(&t->link, t->mem, &t->layout)) {
        if (!t->link.is_denied && retry_wait(&retry)) continue;
        print_problem("%s", t->link.error);
        /* A live import waits for as long as the cluster is unreachable. */
        if (t->link.is_denied || t->link.is_open || t->options->action != IMPORT_FOLLOW)
            return false;
        retry = retry_begin(REFRESH_TIMEOUT_MS, RETRY_PAUSE_MS);
    }
    if (!build_keyspace_array(t)) return false;
    for (int i = 0; i < t->options->n_rules; i++)
        if (!resolve_database_rule(t, &t->options->rules[i], &t->destinations[i])) return false;
    return true;
}

bool import_target_open(struct import_target *t, const struct import_options *options,
                        struct mem *mem)
{
    *t = (struct import_target){.options = options, .mem = mem, .layout = manifest_new(mem)};
    if (link_open(&t->link, &options->target, CALL_TIMEOUT_MS)) return import_target_refresh(t);
    return print_failure("%s", t->link.error);
}

bool import_target_enable_import(struct import_target *t)
{
    t->link.on_connect = link_enable_import;
    return link_reconnect(&t->link) ? import_target_refresh(t) : print_failure("%s", t->link.error);
}

void import_target_close(struct import_target *t)
{
    link_close(&t->link);
    free_keyspaces(t);
}

bool import_target_map_database(const struct import_target *t, uint64_t source,
                                struct import_destination *out)
{
    for (int i = 0; i < t->options->n_rules; i++) {
        if (t->options->rules[i].source_database != source) continue;
        *out = t->destinations[i];
        return true;
    }
    *out = (struct import_destination){.database = (unsigned)source};
    return source < N_TARGET_DATABASES;
}

const struct target_keyspace *import_target_key_keyspace(const struct import_target *t,
                                                         unsigned database, struct bytes key)
{
    const struct bytes prefix = manifest_key_prefix(key);
    const uint32_t n = t->layout.n_keyspaces;
    const uint32_t at = prefix.len > 0 ? manifest_find_keyspace(&t->layout, prefix) : n;

    if (at < n && t->keyspaces[at].has_prefix && t->keyspaces[at].database == database)
        return &t->keyspaces[at];
    return &t->keyspaces[t->keyspace_of_database[database]];
}

bool import_target_map_key(const struct import_target *t, uint64_t source, struct bytes key,
                           struct buf *scratch, struct mapped_key *out)
{
    struct import_destination destination;

    if (!import_target_map_database(t, source, &destination)) return false;
    out->name = key;
    if (destination.prefix[0] != 0) {
        scratch->len = 0;
        buf_put(scratch, destination.prefix, strlen(destination.prefix));
        buf_put(scratch, key.at, key.len);
        out->name = buf_bytes(scratch);
    }
    out->keyspace = import_target_key_keyspace(t, destination.database, out->name);
    return true;
}

bool import_target_has_mode(const struct import_target *t, enum target_mode mode)
{
    for (uint32_t i = 0; i < t->n_keyspaces; i++)
        if (t->keyspaces[i].mode == mode) return true;
    return false;
}

uint32_t import_target_newest_shard(const struct import_target *t)
{
    uint32_t newest = 0;

    for (uint32_t i = 0; i < t->layout.n_shards; i++)
        if (t->layout.shards[i].shard > newest) newest = t->layout.shards[i].shard;
    return newest;
}

uint64_t import_target_hash_primary_terms(const struct import_target *t, uint32_t newest)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < t->layout.n_shards; i++) {
        const struct manifest_shard *shard = &t->layout.shards[i];
        const struct bytes term = {(const uint8_t *)&shard->term, sizeof shard->term};
        if (t->keyspaces[shard->keyspace].mode == TARGET_PRIMARY &&
            (shard->term.v != 1 || shard->shard <= newest))
            sum += hash64_seed(term, shard->shard);
    }
    return sum;
}

const char *import_target_key_prefix(const struct import_target *t, unsigned database,
                                     struct bytes key)
{
    for (int i = 0; i < t->options->n_rules; i++) {
        const struct import_destination *d = &t->destinations[i];
        if (d->database == database && d->prefix[0] != 0 && bytes_start_with(key, d->prefix))
            return d->prefix;
    }
    return "";
}

bool import_target_merges_database(const struct import_target *t, uint64_t source)
{
    struct import_destination to, other_to;

    if (!import_target_map_database(t, source, &to)) return false;
    for (int i = -1; i < t->options->n_rules; i++) {
        const uint64_t other = i < 0 ? 0 : t->options->rules[i].source_database;
        if (other != source && import_target_map_database(t, other, &other_to) &&
            other_to.database == to.database && strcmp(other_to.prefix, to.prefix) == 0)
            return true;
    }
    return false;
}
