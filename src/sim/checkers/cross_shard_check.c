/* SPDX-License-Identifier: Apache-2.0 */
/* Checks at the end of a run that cross-shard transactions were atomic and strictly
 * serializable, and that no backup has only part of a transaction. These are rules A1 to
 * A3 of cross_shard.h and rule B4 of cluster_backup.h. */
#include "sim/workloads/cross_shard_state.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "sim/checkers/backup_contents.h"
#include "sim/checkers/serial.h"

enum { CIRCLE_TOLD = 6 };

/* ---- transactions ---- */

static const char *tell(const struct cross_shard *x, uint32_t number, char out[400])
{
    static const char *const forms[FORMS] = {[FORM_EXEC] = "EXEC",     [FORM_MGET] = "MGET",
                                             [FORM_MSET] = "MSET",     [FORM_APPEND] = "APPEND",
                                             [FORM_WATCH] = "WATCH",   [FORM_MSETNX] = "MSETNX",
                                             [FORM_RENAME] = "RENAME", [FORM_RENAMENX] = "RENAMENX",
                                             [FORM_COPY] = "COPY",     [FORM_KEYSPACE] = "KEYSPACE",
                                             [FORM_END] = "end"};
    static const char *const ends[] = {[DEED_OPEN] = "open",
                                       [DEED_DONE] = "done",
                                       [DEED_REFUSED] = "refused",
                                       [DEED_UNKNOWN] = "unknown"};
    const struct deed *d = &x->deeds[number];
    int at = snprintf(out, 400, "%s %" PRIu32 " (client %" PRIu32 " at %.3f ms, %s)",
                      forms[d->form], number, d->client, (double)d->call / 1e6, ends[d->state]);

    for (uint32_t i = 0; i < d->n; i++)
        at += snprintf(out + at, 400 - (size_t)at, " k%" PRIu32 "%s%s%s", d->of[i].key,
                       d->of[i].reads ? " read" : "", d->of[i].writes ? " written" : "",
                       d->of[i].version > 0 ? " logged" : "");
    return out;
}

static int by_index(const void *a, const void *b)
{
    const struct version *x = a, *y = b;

    if (x->index == y->index) return x->nth < y->nth ? -1 : x->nth > y->nth;
    return x->index < y->index ? -1 : 1;
}

static struct touch *touch_of(struct deed *d, uint32_t key)
{
    for (uint32_t i = 0; i < d->n; i++)
        if (d->of[i].key == key) return &d->of[i];
    return NULL;
}

static bool is_end(const struct cross_shard *x, const struct key *k, uint32_t version)
{
    return version > 0 && x->deeds[k->versions[version - 1].deed].form == FORM_END;
}

/* Checks that each transaction wrote the key with index `number` completely and at most
 * once (rule A1 in cross_shard.h). Each committed value (version) of the key must come
 * from a different transaction, and must match that transaction's request and reply. */
static void check_key(struct cross_shard *x, uint32_t number)
{
    struct key *k = &x->keys[number];
    char text[400];

    if (k->n > 0) qsort(k->versions, k->n, sizeof *k->versions, by_index);
    for (uint32_t i = 0; i < k->n; i++) {
        const struct version *v = &k->versions[i];
        struct touch *t = touch_of(&x->deeds[v->deed], number);
        const char *odd = NULL;
        check(t != NULL && t->writes);
        if (t->version != 0) odd = "was executed twice";
        if (t->under == NO_KEY && v->before != 0) odd = "was partly applied";
        if (form_is_new(x->deeds[v->deed].form) && i > 0 && !is_end(x, k, i))
            odd = "overwrote a key that had to be new";
        if (t->length != 0 && t->length != v->length)
            odd = "returned a length that differs from the log";
        t->version = i + 1;
        if (odd != NULL)
            world_fail(x->world, "k%" PRIu32 ": %s %s (A1)", number, tell(x, v->deed, text), odd);
    }
}

static void check_deed(struct cross_shard *x, uint32_t number)
{
    const struct deed *d = &x->deeds[number];
    const bool empties = d->form == FORM_RENAME || d->form == FORM_RENAMENX;
    uint32_t writes = (uint32_t)empties + d->strays, there = d->besides;
    char text[400];

    for (uint32_t i = 0; i < d->n; i++) {
        writes += d->of[i].writes;
        there += d->of[i].version > 0;
    }
    const bool refused = d->state == DEED_REFUSED || d->declined;
    const bool whole = there == writes;
    const bool right = refused ? there == 0 : whole || (there == 0 && d->state != DEED_DONE);
    if (!right)
        world_fail(x->world, "%s: %" PRIu32 " of %" PRIu32 " writes are in the logs (A1)",
                   tell(x, number, text), there, writes);
}

/* Returns the position, starting at 1, of the value with this hash among the key's
 * committed values (versions). Returns 0 for hash 0, which means absent, and UINT32_MAX
 * if the key never had that value. */
static uint32_t version_of(const struct key *k, uint64_t hash)
{
    uint32_t i = 0;

    if (hash == 0) return 0;
    while (i < k->n && k->versions[i].hash != hash)
        i++;
    return i < k->n ? i + 1 : UINT32_MAX;
}

/* Stores in `out` which version of `key` the transaction number `deed` has read. `hash`
 * is the hash of the value that was read.
 *
 * Returns false if the version cannot be identified. That happens if the transaction
 * found the key absent and the key has ever expired, because such a key was absent more
 * than once. If the same transaction also wrote the key, the position of that write among
 * the key's versions still identifies the version that was read. */
static bool put_read(struct cross_shard *x, uint32_t deed, uint32_t key, uint64_t hash,
                     struct serial_access *out)
{
    const struct key *k = &x->keys[key];
    const struct touch *t = touch_of(&x->deeds[deed], key);
    char text[400];

    *out = (struct serial_access){.txn = deed, .key = key, .version = version_of(k, hash)};
    if (out->version == UINT32_MAX)
        world_fail(x->world, "k%" PRIu32 ": %s read a value that was never committed (A2)", key,
                   tell(x, deed, text));
    if (hash != 0 || !k->ended) return true;
    if (t->version > 0 && is_end(x, k, t->version - 1)) out->version = t->version - 1;
    return t->version > 0;
}

/* Stores the reads and writes of a transaction in `out`, and returns their number. An
 * APPEND counts as a read of the old value, even if the client got no reply. */
static uint32_t put_accesses(struct cross_shard *x, uint32_t number, struct serial_access *out)
{
    const struct deed *d = &x->deeds[number];
    uint32_t n = 0;

    for (uint32_t i = 0; i < d->n; i++) {
        const struct touch *t = &d->of[i];
        if (t->reads && d->state == DEED_DONE) n += put_read(x, number, t->key, t->read, &out[n]);
        if (t->version == 0) continue;
        const uint64_t before = x->keys[t->key].versions[t->version - 1].before;
        if (t->under != NO_KEY) n += put_read(x, number, t->under, before, &out[n]);
        out[n++] = (struct serial_access){
            .txn = number, .key = t->key, .version = t->version, .writes = true};
    }
    return n;
}

static void check_order(struct cross_shard *x)
{
    struct mem *mem = &x->world->mem;
    struct serial_txn *txns = mem_alloc(mem, (x->n_deeds + 1) * sizeof *txns);
    struct serial_access *accesses = mem_alloc(mem, (x->n_deeds + 1) * 3 * TOUCHED_MAX *
                                                        sizeof *accesses);
    uint32_t n = 0, circle[CIRCLE_TOLD];

    for (uint32_t i = 0; i < x->n_deeds; i++) {
        txns[i] = (struct serial_txn){x->deeds[i].call, x->deeds[i].done};
        n += put_accesses(x, i, accesses + n);
    }
    const uint32_t found = serial_check(mem, txns, x->n_deeds, accesses, n, circle, CIRCLE_TOLD);
    if (found == 0) return;
    struct buf text = buf_new(mem);
    char one[400];
    for (uint32_t i = 0; i < found && i < CIRCLE_TOLD; i++)
        buf_putf(&text, "\n  %s", tell(x, circle[i], one));
    world_fail(x->world, "%" PRIu32 " transactions form a dependency cycle (A3):%.*s", found,
               (int)text.len, (const char *)text.at);
}

/* ---- backups ---- */

void cross_shard_record_backup(struct world *w, const struct backup_contents *copy,
                               uint64_t begun_ns)
{
    struct cross_shard *x = w->cross_shard;
    struct bytes value;
    char name[24];

    x->backups = cross_shard_more(&w->mem, x->backups, x->n_backups, &x->backups_cap,
                                  sizeof *x->backups);
    struct backup *b = &x->backups[x->n_backups++];
    *b = (struct backup){.begun = begun_ns, .n = x->n_keys};
    b->hashes = mem_alloc_zeroed(&w->mem, (b->n + 1) * sizeof *b->hashes);
    for (uint32_t i = 0; i < b->n; i++) {
        snprintf(name, sizeof name, "own:k%" PRIu32, i);
        if (backup_contents_value(copy, bytes_of_str(name), &value)) b->hashes[i] = hash64(value);
    }
}

/* Checks that the backup `b` contains either all writes of the transaction with this
 * `number` or none. The backup must contain all of them if the transaction was
 * acknowledged before the backup began (rule B4 in cluster_backup.h). */
static void check_copied(struct cross_shard *x, const struct backup *b, uint32_t number)
{
    const struct deed *d = &x->deeds[number];
    uint32_t there = 0, missing = 0;
    char text[400];

    for (uint32_t i = 0; i < d->n; i++) {
        const struct touch *t = &d->of[i];
        const uint64_t hash = t->key < b->n ? b->hashes[t->key] : 0;
        if (t->version == 0 || (hash == 0 && x->keys[t->key].ended)) continue;
        const uint32_t copied = version_of(&x->keys[t->key], hash);
        if (copied >= t->version)
            there++;
        else
            missing++;
    }
    if (missing == 0 || (there == 0 && d->done >= b->begun)) return;
    world_fail(x->world, "%s: a backup has %" PRIu32 " of its writes and lacks %" PRIu32 " (B4)",
               tell(x, number, text), there, missing);
}

void cross_shard_check(struct world *w)
{
    struct cross_shard *x = w->cross_shard;

    if (x == NULL) return;
    if (x->gaps) {
        w->report.marks[MARK_undecided]++;
        return;
    }
    for (uint32_t i = 0; i < x->n_keys; i++)
        check_key(x, i);
    for (uint32_t i = 0; i < x->n_deeds; i++)
        check_deed(x, i);
    check_order(x);
    for (uint32_t i = 0; i < x->n_backups; i++)
        for (uint32_t k = 0; k < x->n_deeds; k++)
            check_copied(x, &x->backups[i], k);
    w->report.marks[MARK_serial]++;
}
