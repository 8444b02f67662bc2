/* SPDX-License-Identifier: Apache-2.0 */
/* Holds the records that a reader has returned. See held_records.h. */
#include "store/disk/held_records.h"

#include <string.h>

#include "base/check.h"
#include "base/hash.h"
#include "store/disk/checksum.h"

enum { POISON_BYTE = 0xdd };

struct held_records held_records_new(struct mem *mem, bool poisons)
{
    return (struct held_records){.by_hash = hmap_new(mem), .poisons = poisons};
}

static struct held_record *new_held_record(struct held_records *h, struct bytes key,
                                           struct bytes stored)
{
    /* The extra byte keeps the address of an empty value inside the record. */
    const size_t size = sizeof(struct held_record) + key.len + stored.len + 1;
    struct held_record *r = mem_alloc(h->by_hash.mem, size);

    *r = (struct held_record){.size = size, .key = {r->bytes, key.len}};
    memcpy(r->bytes, key.at, key.len);
    if (stored.len > 0) memcpy(r->bytes + key.len, stored.at, stored.len);
    r->check = checksum_decode(r->key, (struct bytes){r->bytes + key.len, stored.len}, &r->value);
    return r;
}

static void free_held_record(struct held_records *h, struct held_record *r)
{
    if (r == NULL) return;
    if (h->poisons) memset(r->bytes, POISON_BYTE, r->size - sizeof *r);
    mem_free(h->by_hash.mem, r, r->size);
}

static struct held_record *link_record(struct held_records *h, struct held_record *r)
{
    r->next = h->first;
    return h->first = r;
}

struct held_record *held_records_find(const struct held_records *h, struct bytes key)
{
    struct held_record *r = h->first == NULL ? NULL : hmap_find(&h->by_hash, hash64(key));

    return r != NULL && bytes_equal(r->key, key) ? r : NULL;
}

struct held_record *held_records_add(struct held_records *h, struct bytes key, struct bytes stored)
{
    struct held_record *r = held_records_find(h, key);

    if (r != NULL) return r;
    r = link_record(h, new_held_record(h, key, stored));
    (void)hmap_put(&h->by_hash, hash64(key), r);
    return r;
}

struct held_record *held_records_add_transient(struct held_records *h, struct bytes key,
                                               struct bytes stored)
{
    struct held_record *r = new_held_record(h, key, stored);

    free_held_record(h, h->transient);
    return h->transient = r;
}

struct held_record *held_records_add_lost(struct held_records *h, struct bytes before)
{
    uint8_t key[KV_KEY_MAX] = {0};
    const size_t len = before.len < KV_KEY_MAX ? before.len : KV_KEY_MAX - 1;

    if (len > 0) memcpy(key, before.at, len);
    struct held_record *r = new_held_record(h, (struct bytes){key, len + 1}, BYTES_OF(""));
    r->check = KV_KEY_LOST;
    r->value = KV_CORRUPT_VALUE;
    return link_record(h, r);
}

static bool is_pinned(const struct held_record *r, const void *const *keep, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if ((uintptr_t)keep[i] - (uintptr_t)r < r->size) return true;
    return false;
}

void held_records_release(struct held_records *h, const void *const *keep, uint32_t n)
{
    struct held_record *r = h->first;

    if (r == NULL && h->transient == NULL) return;
    free_held_record(h, h->transient);
    hmap_free(&h->by_hash);
    *h = held_records_new(h->by_hash.mem, h->poisons);
    for (struct held_record *next; r != NULL; r = next) {
        next = r->next;
        if (!is_pinned(r, keep, n))
            free_held_record(h, r);
        else if (link_record(h, r)->check != KV_KEY_LOST)
            (void)hmap_put(&h->by_hash, hash64(r->key), r);
    }
}
