/* SPDX-License-Identifier: Apache-2.0 */
/* Implements digest_table.h with linear probing and backward-shift deletion. */
#include "migrate/scan/digest_table.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include "migrate/spool.h"

enum { FIRST_CAPACITY = 1024 };

struct hash128 digest_table_id(uint64_t database, const char *prefix, struct bytes name)
{
    return (struct hash128){hash64_pair(bytes_of_str(prefix), name, 2 * database),
                            hash64_pair(bytes_of_str(prefix), name, 2 * database + 1)};
}

/* Returns the key's entry, or else the free entry in which the key belongs. */
static struct digest_entry *probe(const struct digest_table *t, struct hash128 id)
{
    for (uint64_t at = id.lo;; at++) {
        struct digest_entry *e = &t->entries[at & (t->capacity - 1)];
        if (e->pass == 0 || (e->id.lo == id.lo && e->id.hi == id.hi)) return e;
    }
}

struct digest_entry *digest_table_find(const struct digest_table *t, struct hash128 id)
{
    struct digest_entry *e = t->count > 0 ? probe(t, id) : NULL;

    return e != NULL && e->pass != 0 ? e : NULL;
}

/* Allocates the file's blocks first, because writing to a mapping on a full disk raises SIGBUS. */
static struct digest_entry *map_entries(const char *directory, uint64_t capacity)
{
    const size_t size = capacity * sizeof(struct digest_entry);
    const int fd = spool_file_create(directory);
    void *at = MAP_FAILED;

    if (fd < 0) return NULL;
    int error = posix_fallocate(fd, 0, (off_t)size);
    if (error == 0) at = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (error == 0) error = errno;
    close(fd);
    errno = error;
    return at == MAP_FAILED ? NULL : at;
}

static bool grow_table(struct digest_table *t)
{
    struct digest_table larger = *t;

    larger.capacity = t->capacity == 0 ? FIRST_CAPACITY : 2 * t->capacity;
    larger.entries = map_entries(t->directory, larger.capacity);
    if (larger.entries == NULL) return false;
    for (uint64_t i = 0; i < t->capacity; i++)
        if (t->entries[i].pass != 0) *probe(&larger, t->entries[i].id) = t->entries[i];
    digest_table_clear(t);
    *t = larger;
    return true;
}

bool digest_table_put(struct digest_table *t, const struct digest_entry *entry)
{
    check(entry->pass != 0);
    if (t->count >= t->capacity / 4 * 3 && !grow_table(t)) return false;
    struct digest_entry *e = probe(t, entry->id);

    t->count += e->pass == 0;
    *e = *entry;
    return true;
}

void digest_table_remove(struct digest_table *t, struct hash128 id)
{
    const struct digest_entry *found = digest_table_find(t, id);

    if (found == NULL) return;
    const uint64_t mask = t->capacity - 1;
    uint64_t gap = (uint64_t)(found - t->entries);
    for (uint64_t at = (gap + 1) & mask; t->entries[at].pass != 0; at = (at + 1) & mask) {
        if (((at - t->entries[at].id.lo) & mask) < ((at - gap) & mask)) continue;
        t->entries[gap] = t->entries[at];
        gap = at;
    }
    t->entries[gap].pass = 0;
    t->count--;
}

void digest_table_clear(struct digest_table *t)
{
    if (t->entries != NULL) munmap(t->entries, t->capacity * sizeof *t->entries);
    *t = (struct digest_table){.directory = t->directory};
}
