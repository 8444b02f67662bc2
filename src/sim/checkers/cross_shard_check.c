/* SPDX-License-Identifier: Apache-2.0 */
/* Checks at the end of a run that cross-shard transactions were atomic and strictly
 * serializable, and that no backup has only part of a transaction. These are rules A1 to
 * A3 of cross_shard.h and rule B4 of cluster_backup.h. */
#include "sim/workloads/commands/cross_shard_state.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "sim/checkers/backup_contents.h"
#include "sim/checkers/serializability.h"
#include "sim/exemption.h"

enum { CYCLE_TXNS_SHOWN = 6 };

/* ---- transactions ---- */

static const char *describe_txn(const struct cross_shard_workload *x, uint32_t number,
                                char out[400])
{
    static const char *const forms[N_FORMS] = {
        [FORM_EXEC] = "EXEC",         [FORM_MGET] = "MGET",         [FORM_MSET] = "MSET",
        [FORM_APPEND] = "APPEND",     [FORM_WATCH] = "WATCH",       [FORM_MSETNX] = "MSETNX",
        [FORM_RENAME] = "RENAME",     [FORM_RENAMENX] = "RENAMENX", [FORM_COPY] = "COPY",
        [FORM_KEYSPACE] = "KEYSPACE", [FORM_EXPIRY] = "end"};
    static const char *const outcomes[] = {[TXN_OUTCOME_PENDING] = "open",
                                           [TXN_OUTCOME_OK] = "done",
                                           [TXN_OUTCOME_FAILED] = "refused",
                                           [TXN_OUTCOME_UNKNOWN] = "unknown"};
    const struct recorded_txn *d = &x->txns[number];
    int at = snprintf(out, 400, "%s %" PRIu32 " (client %" PRIu32 " at %.3f ms, %s)",
                      forms[d->form], number, d->client, (double)d->invoked_ns / 1e6,
                      outcomes[d->outcome]);

    for (uint32_t i = 0; i < d->n_accesses; i++)
        at += snprintf(out + at, 400 - (size_t)at, " k%" PRIu32 "%s%s%s", d->accesses[i].key,
                       d->accesses[i].reads ? " read" : "", d->accesses[i].writes ? " written" : "",
                       d->accesses[i].version > 0 ? " logged" : "");
    return out;
}

static int compare_versions_by_index(const void *a, const void *b)
{
    const struct key_version *x = a, *y = b;

    if (x->index == y->index)
        return x->tie_breaker < y->tie_breaker ? -1 : x->tie_breaker > y->tie_breaker;
    return x->index < y->index ? -1 : 1;
}

static struct key_access *find_key_access(struct recorded_txn *d, uint32_t key)
{
    for (uint32_t i = 0; i < d->n_accesses; i++)
        if (d->accesses[i].key == key) return &d->accesses[i];
    return NULL;
}

static bool is_expiry_version(const struct cross_shard_workload *x, const struct key_history *k,
                              uint32_t version)
{
    return version > 0 && x->txns[k->versions[version - 1].txn].form == FORM_EXPIRY;
}

/* Checks that each transaction wrote the key with index `number` completely and at most
 * once (rule A1 in cross_shard.h). Each committed value (version) of the key must come
 * from a different transaction, and must match that transaction's request and reply. */
static void check_key_versions(struct cross_shard_workload *x, uint32_t number)
{
    struct key_history *k = &x->keys[number];
    char text[400];

    if (k->n_versions > 0)
        qsort(k->versions, k->n_versions, sizeof *k->versions, compare_versions_by_index);
    for (uint32_t i = 0; i < k->n_versions; i++) {
        const struct key_version *v = &k->versions[i];
        struct key_access *t = find_key_access(&x->txns[v->txn], number);
        const char *problem = NULL;
        check(t != NULL && t->writes);
        if (t->version != 0) problem = "was executed twice";
        if (t->base_key == NO_KEY && v->prefix_hash != 0) problem = "was partly applied";
        if (form_needs_absent_keys(x->txns[v->txn].form) && i > 0 && !is_expiry_version(x, k, i))
            problem = "overwrote a key that had to be new";
        if (t->length != 0 && t->length != v->length)
            problem = "returned a length that differs from the log";
        t->version = i + 1;
        if (problem != NULL)
            world_fail(x->world, "k%" PRIu32 ": %s %s (A1)", number, describe_txn(x, v->txn, text),
                       problem);
    }
}

static void check_txn_atomic(struct cross_shard_workload *x, uint32_t number)
{
    const struct recorded_txn *d = &x->txns[number];
    const bool empties = d->form == FORM_RENAME || d->form == FORM_RENAMENX;
    uint32_t n_writes = (uint32_t)empties + d->writes_stray, n_logged = d->n_other_writes;
    char text[400];

    for (uint32_t i = 0; i < d->n_accesses; i++) {
        n_writes += d->accesses[i].writes;
        n_logged += d->accesses[i].version > 0;
    }
    const bool refused = d->outcome == TXN_OUTCOME_FAILED || d->destination_existed;
    const bool is_complete = n_logged == n_writes;
    const bool is_valid = refused ? n_logged == 0
                                  : is_complete || (n_logged == 0 && d->outcome != TXN_OUTCOME_OK);
    if (!is_valid)
        world_fail(x->world, "%s: %" PRIu32 " of %" PRIu32 " writes are in the logs (A1)",
                   describe_txn(x, number, text), n_logged, n_writes);
}

/* Returns the position, starting at 1, of the value with this hash among the key's
 * committed values (versions). Returns 0 for hash 0, which means absent, and UINT32_MAX
 * if the key never had that value. */
static uint32_t find_version_by_hash(const struct key_history *k, uint64_t hash)
{
    uint32_t i = 0;

    if (hash == 0) return 0;
    while (i < k->n_versions && k->versions[i].hash != hash)
        i++;
    return i < k->n_versions ? i + 1 : UINT32_MAX;
}

/* Stores in `out` which version of `key` the transaction number `txn` has read. `hash`
 * is the hash of the value that was read.
 *
 * Returns false if the version cannot be identified. That happens if the transaction
 * found the key absent and the key has ever expired, because such a key was absent more
 * than once. If the same transaction also wrote the key, the position of that write among
 * the key's versions still identifies the version that was read. */
static bool identify_read_version(struct cross_shard_workload *x, uint32_t txn, uint32_t key,
                                  uint64_t hash, struct serial_access *out)
{
    const struct key_history *k = &x->keys[key];
    const struct key_access *t = find_key_access(&x->txns[txn], key);
    char text[400];

    *out = (struct serial_access){.txn = txn, .key = key, .version = find_version_by_hash(k, hash)};
    if (out->version == UINT32_MAX)
        world_fail(x->world, "k%" PRIu32 ": %s read a value that was never committed (A2)", key,
                   describe_txn(x, txn, text));
    if (!EXEMPT(absent_after_expiry, hash == 0 && k->has_expired)) return true;
    if (t->version > 0 && is_expiry_version(x, k, t->version - 1)) out->version = t->version - 1;
    return t->version > 0;
}

/* Stores the reads and writes of a transaction in `out`, and returns their number. An
 * APPEND counts as a read of the old value, even if the client got no reply. */
static uint32_t collect_accesses(struct cross_shard_workload *x, uint32_t number,
                                 struct serial_access *out)
{
    const struct recorded_txn *d = &x->txns[number];
    uint32_t n = 0;

    for (uint32_t i = 0; i < d->n_accesses; i++) {
        const struct key_access *t = &d->accesses[i];
        if (t->reads && d->outcome == TXN_OUTCOME_OK)
            n += identify_read_version(x, number, t->key, t->read_hash, &out[n]);
        if (t->version == 0) continue;
        const uint64_t before = x->keys[t->key].versions[t->version - 1].prefix_hash;
        if (t->base_key != NO_KEY)
            n += identify_read_version(x, number, t->base_key, before, &out[n]);
        out[n++] = (struct serial_access){
            .txn = number, .key = t->key, .version = t->version, .is_write = true};
    }
    return n;
}

static void check_serializable(struct cross_shard_workload *x)
{
    struct mem *mem = &x->world->mem;
    struct serial_txn *txns = mem_alloc(mem, (x->n_txns + 1) * sizeof *txns);
    struct serial_access *accesses = mem_alloc(mem, (x->n_txns + 1) * 3 * TXN_ACCESSES_MAX *
                                                        sizeof *accesses);
    uint32_t n = 0, cycle[CYCLE_TXNS_SHOWN];

    for (uint32_t i = 0; i < x->n_txns; i++) {
        txns[i] = (struct serial_txn){x->txns[i].invoked_ns, x->txns[i].completed_ns};
        n += collect_accesses(x, i, accesses + n);
    }
    const uint32_t cycle_len = serializability_check(mem, txns, x->n_txns, accesses, n, cycle,
                                                     CYCLE_TXNS_SHOWN);
    if (cycle_len == 0) return;
    struct buf text = buf_new(mem);
    char line[400];
    for (uint32_t i = 0; i < cycle_len && i < CYCLE_TXNS_SHOWN; i++)
        buf_putf(&text, "\n  %s", describe_txn(x, cycle[i], line));
    world_fail(x->world, "%" PRIu32 " transactions form a dependency cycle (A3):%.*s", cycle_len,
               (int)text.len, (const char *)text.at);
}

/* ---- backups ---- */

void cross_shard_record_backup(struct world *w, const struct backup_contents *backup,
                               uint64_t began_ns)
{
    struct cross_shard_workload *x = w->cross_shard;
    struct bytes value;
    char name[24];

    x->backups = cross_shard_grow_array(&w->mem, x->backups, x->n_backups, &x->backups_cap,
                                        sizeof *x->backups);
    struct recorded_backup *b = &x->backups[x->n_backups++];
    *b = (struct recorded_backup){.began_ns = began_ns, .n_hashes = x->n_keys};
    b->hashes = mem_alloc_zeroed(&w->mem, (b->n_hashes + 1) * sizeof *b->hashes);
    for (uint32_t i = 0; i < b->n_hashes; i++) {
        snprintf(name, sizeof name, "own:k%" PRIu32, i);
        if (backup_contents_find_value(backup, bytes_of_str(name), &value))
            b->hashes[i] = hash64(value);
    }
}

/* Checks that the backup `b` contains either all writes of the transaction with this
 * `number` or none. The backup must contain all of them if the transaction was
 * acknowledged before the backup began (rule B4 in cluster_backup.h). */
static void check_txn_in_backup(struct cross_shard_workload *x, const struct recorded_backup *b,
                                uint32_t number)
{
    const struct recorded_txn *d = &x->txns[number];
    uint32_t n_present = 0, n_missing = 0;
    char text[400];

    for (uint32_t i = 0; i < d->n_accesses; i++) {
        const struct key_access *t = &d->accesses[i];
        const uint64_t hash = t->key < b->n_hashes ? b->hashes[t->key] : 0;
        if (t->version == 0 ||
            (EXEMPT(absent_after_expiry, hash == 0 && x->keys[t->key].has_expired)))
            continue;
        const uint32_t copied = find_version_by_hash(&x->keys[t->key], hash);
        if (copied >= t->version)
            n_present++;
        else
            n_missing++;
    }
    if (n_missing == 0 || (n_present == 0 && d->completed_ns >= b->began_ns)) return;
    world_fail(x->world, "%s: a backup has %" PRIu32 " of its writes and lacks %" PRIu32 " (B4)",
               describe_txn(x, number, text), n_present, n_missing);
}

void cross_shard_check(struct world *w)
{
    struct cross_shard_workload *x = w->cross_shard;

    if (x == NULL) return;
    if (EXEMPT(transactions_with_unread_log, x->has_gaps)) {
        w->report.marks[MARK_undecided_histories]++;
        return;
    }
    for (uint32_t i = 0; i < x->n_keys; i++)
        check_key_versions(x, i);
    for (uint32_t i = 0; i < x->n_txns; i++)
        check_txn_atomic(x, i);
    check_serializable(x);
    for (uint32_t i = 0; i < x->n_backups; i++)
        for (uint32_t k = 0; k < x->n_txns; k++)
            check_txn_in_backup(x, &x->backups[i], k);
    w->report.marks[MARK_serializable_histories]++;
}
