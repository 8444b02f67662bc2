/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates the data size of an RDB file's keys, and compares it with the size limits. */
#include "cli/migrate/capacity.h"

#include <string.h>

#include "cli/units.h"

enum {
    KEY_OVERHEAD_BYTES = 64,
    COLLECTION_OVERHEAD_BYTES = 32,
    ELEMENT_OVERHEAD_BYTES = 5,
    /* A sorted set that outgrows one page stores each member twice. */
    ZSET_ONCE_BYTES = 4096,
};

/* Returns the reply to KEYSPACE INFO, or NULL. */
static const struct value *info_of(struct link *link, const char *keyspace)
{
    const char *const args[] = {"KEYSPACE", "INFO", keyspace};

    return link->open ? link_ask(link, 3, args) : NULL;
}

/* Returns 0 if the number is absent or unknown. */
static uint64_t number_of(const struct value *info, const char *name)
{
    const struct value *v = info != NULL ? value_of(info, name) : NULL;

    return v != NULL && v->kind == VALUE_INTEGER && v->integer > 0 ? (uint64_t)v->integer : 0;
}

struct capacity capacity_new(struct import_target *target)
{
    const uint32_t n = target->n_keyspaces;
    const struct capacity c = {target, mem_alloc_zeroed(target->mem, n * sizeof *c.keyspaces), n};

    for (uint32_t i = 0; i < n; i++) {
        const struct target_keyspace *k = &target->keyspaces[i];
        const bool is_limited = k->exists && (k->evicts || k->max_memory > 0);
        const struct value *info = is_limited ? info_of(&target->link, k->name) : NULL;
        c.keyspaces[i] = (struct keyspace_capacity){
            .evicts = k->evicts,
            .limit = k->max_memory > 0 ? k->max_memory : number_of(info, "data_limit"),
            .existing = k->is_empty ? 0 : number_of(info, "data_size"),
            .evicted = number_of(info, "evicted_keys")};
        memcpy(c.keyspaces[i].name, k->name, sizeof k->name);
    }
    return c;
}

void capacity_free(struct capacity *c)
{
    mem_free(c->target->mem, c->keyspaces, c->n * sizeof *c->keyspaces);
}

struct keyspace_capacity *capacity_of(const struct capacity *c, const struct placed_key *key)
{
    return &c->keyspaces[key->keyspace - c->target->keyspaces];
}

uint64_t capacity_key_size(const struct rdb_record *r, const struct placed_key *key)
{
    const uint64_t base = KEY_OVERHEAD_BYTES + key->name.len;
    const uint64_t per_element = r->type == ITEM_STREAM ? 0
                                 : r->type == ITEM_ZSET ? ELEMENT_OVERHEAD_BYTES + sizeof(double)
                                                        : ELEMENT_OVERHEAD_BYTES;
    const uint64_t elements = r->decoded_bytes + r->n_elements * per_element;
    const bool is_stored_twice = r->type == ITEM_ZSET && elements > ZSET_ONCE_BYTES;

    if (r->type == ITEM_STRING) return base + r->decoded_bytes;
    return base + COLLECTION_OVERHEAD_BYTES + (is_stored_twice ? 2 * elements : elements);
}

void capacity_add(struct capacity *c, const struct rdb_record *r, const struct placed_key *key)
{
    capacity_of(c, key)->total += capacity_key_size(r, key);
}

static bool fits(const struct keyspace_capacity *k, uint64_t needed, const char *keys)
{
    char needed_text[UNIT_TEXT_MAX], limit_text[UNIT_TEXT_MAX];

    if (k->limit == 0 || needed <= k->limit) return true;
    problem("keyspace %s is limited to %s, but %s need about %s, so keys would be %s; "
            "raise MAXMEMORY with `sennit keyspace alter`",
            k->name, size_text(k->limit, limit_text), keys, size_text(needed, needed_text),
            k->evicts ? "evicted" : "refused");
    return false;
}

bool capacity_check_file(const struct capacity *c)
{
    bool good = true;

    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n; k++)
        good = fits(k, k->total, "the file's keys") && good;
    return good;
}

bool capacity_is_tight(const struct capacity *c)
{
    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n; k++)
        if (k->limit > 0 && k->total > 0 && k->existing + k->total > k->limit) return true;
    return false;
}

bool capacity_check_missing(const struct capacity *c)
{
    bool good = true;

    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n; k++)
        if (k->missing > 0)
            good = fits(k, k->existing + k->missing, "its keys and those of the file") && good;
    return good;
}

void capacity_report_evictions(const struct capacity *c)
{
    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n; k++) {
        if (!k->evicts || k->total == 0) continue;
        const uint64_t evicted = number_of(info_of(&c->target->link, k->name), "evicted_keys");
        if (evicted > k->evicted)
            problem("warning: keyspace %s evicted %llu keys during the import; to keep all "
                    "keys, raise MAXMEMORY and run the command again",
                    k->name, (unsigned long long)(evicted - k->evicted));
    }
}
