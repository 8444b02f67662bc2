/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates the data size of an RDB file's keys, and compares it with the size limits. */
#include "migrate/capacity.h"

#include <string.h>

#include "libclient/output/units.h"
#include "libclient/report.h"

enum {
    KEY_OVERHEAD_BYTES = 64,
    COLLECTION_OVERHEAD_BYTES = 32,
    ELEMENT_OVERHEAD_BYTES = 5,
    /* A sorted set that outgrows one page stores each member twice. */
    ZSET_SINGLE_PAGE_BYTES = 4096,
};

/* Returns the reply to KEYSPACE INFO, or NULL. */
static const struct resp_value *fetch_keyspace_info(struct cluster_link *link, const char *keyspace)
{
    const char *const args[] = {"KEYSPACE", "INFO", keyspace};

    return link->is_open ? link_call_checked(link, 3, args) : NULL;
}

struct import_capacity capacity_new(struct import_target *target)
{
    const uint32_t n = target->n_keyspaces;
    const struct import_capacity c = {target,
                                      mem_alloc_zeroed(target->mem, n * sizeof *c.keyspaces), n};

    for (uint32_t i = 0; i < n; i++) {
        const struct target_keyspace *k = &target->keyspaces[i];
        const bool is_limited = k->exists && (k->evicts || k->max_memory > 0);
        const struct resp_value *info = is_limited ? fetch_keyspace_info(&target->link, k->name)
                                                   : NULL;
        c.keyspaces[i] = (struct keyspace_capacity){
            .evicts = k->evicts,
            .limit_bytes = k->max_memory > 0 ? k->max_memory : row_get_count(info, "data_limit"),
            .existing_bytes = k->is_empty ? 0 : row_get_count(info, "data_size"),
            .evicted_keys = row_get_count(info, "evicted_keys")};
        memcpy(c.keyspaces[i].name, k->name, sizeof k->name);
    }
    return c;
}

void capacity_free(struct import_capacity *c)
{
    mem_free(c->target->mem, c->keyspaces, c->n_keyspaces * sizeof *c->keyspaces);
}

struct keyspace_capacity *capacity_for_key(const struct import_capacity *c,
                                           const struct mapped_key *key)
{
    return &c->keyspaces[key->keyspace - c->target->keyspaces];
}

uint64_t capacity_key_size(const struct rdb_record *r, const struct mapped_key *key)
{
    const uint64_t base = KEY_OVERHEAD_BYTES + key->name.len;
    const uint64_t per_element = r->type == ITEM_STREAM ? 0
                                 : r->type == ITEM_ZSET ? ELEMENT_OVERHEAD_BYTES + sizeof(double)
                                                        : ELEMENT_OVERHEAD_BYTES;
    const uint64_t elements = r->decoded_bytes + r->n_elements * per_element;
    const bool is_stored_twice = r->type == ITEM_ZSET && elements > ZSET_SINGLE_PAGE_BYTES;

    if (r->type == ITEM_STRING) return base + r->decoded_bytes;
    return base + COLLECTION_OVERHEAD_BYTES + (is_stored_twice ? 2 * elements : elements);
}

void capacity_add_key(struct import_capacity *c, const struct rdb_record *r,
                      const struct mapped_key *key)
{
    capacity_for_key(c, key)->file_bytes += capacity_key_size(r, key);
}

static bool check_within_limit(const struct keyspace_capacity *k, uint64_t needed,
                               const char *description)
{
    char needed_text[UNIT_TEXT_MAX], limit_text[UNIT_TEXT_MAX];

    if (k->limit_bytes == 0 || needed <= k->limit_bytes) return true;
    print_problem("keyspace %s is limited to %s, but %s need about %s, so keys would be %s; "
                  "raise MAXMEMORY with `sennit keyspace alter`",
                  k->name, format_human_size(k->limit_bytes, limit_text), description,
                  format_human_size(needed, needed_text), k->evicts ? "evicted" : "refused");
    return false;
}

bool capacity_check_file_fits(const struct import_capacity *c)
{
    bool ok = true;

    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n_keyspaces; k++)
        ok = check_within_limit(k, k->file_bytes, "the file's keys") && ok;
    return ok;
}

bool capacity_may_be_exceeded(const struct import_capacity *c)
{
    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n_keyspaces; k++)
        if (k->limit_bytes > 0 && k->file_bytes > 0 &&
            k->existing_bytes + k->file_bytes > k->limit_bytes)
            return true;
    return false;
}

bool capacity_check_missing_keys_fit(const struct import_capacity *c)
{
    bool ok = true;

    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n_keyspaces; k++)
        if (k->missing_bytes > 0)
            ok = check_within_limit(k, k->existing_bytes + k->missing_bytes,
                                    "its keys and those of the file") &&
                 ok;
    return ok;
}

void capacity_report_evictions(const struct import_capacity *c)
{
    for (const struct keyspace_capacity *k = c->keyspaces; k < c->keyspaces + c->n_keyspaces; k++) {
        if (!k->evicts || k->file_bytes == 0) continue;
        const uint64_t evicted = row_get_count(fetch_keyspace_info(&c->target->link, k->name),
                                               "evicted_keys");
        if (evicted > k->evicted_keys)
            print_problem("warning: keyspace %s evicted %llu keys during the import; to keep all "
                          "keys, raise MAXMEMORY and run the command again",
                          k->name, (unsigned long long)(evicted - k->evicted_keys));
    }
}
