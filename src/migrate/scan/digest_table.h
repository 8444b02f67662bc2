/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers what an import has read of each key. SCAN may return a key twice, and a later pass
 * need not write a key that has not changed.
 *
 * The table is a hash table in a mapped file of the spool directory, so the kernel can write it to
 * disk when memory is scarce. A key is represented by a 128-bit hash. */
#pragma once

#include "base/hash.h"

struct digest_entry {
    struct hash128 id;
    uint64_t digest;   /* Changes with the key's value and TTL. */
    uint32_t database; /* The key's database in the source. */
    uint32_t pass;     /* The last pass during which the key existed. 0 marks a free entry. */
};

/* Set `directory` in a zeroed table before use. */
struct digest_table {
    const char *directory;
    struct digest_entry *entries;
    uint64_t count, capacity;
};

/* Returns the id of the key that has the name `prefix` + `name` in a database of sennit. */
struct hash128 digest_table_id(uint64_t database, const char *prefix, struct bytes name);
/* Returns the entry of a key, or NULL. The pointer is valid until the table changes. */
struct digest_entry *digest_table_find(const struct digest_table *t, struct hash128 id);
/* Adds or replaces an entry. Returns false and sets errno if the file cannot grow. */
MUST_USE bool digest_table_put(struct digest_table *t, const struct digest_entry *entry);
/* Removes the entry of a key, if there is one. */
void digest_table_remove(struct digest_table *t, struct hash128 id);
/* Removes all entries, and frees the file. */
void digest_table_clear(struct digest_table *t);
