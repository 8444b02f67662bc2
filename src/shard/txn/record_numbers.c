/* SPDX-License-Identifier: Apache-2.0 */
/* The table of a shard's numbered transaction records. See record_numbers.h. */
#include "shard/txn/record_numbers.h"

#include <string.h>

#include "base/minmax.h"

void record_numbers_free(struct record_numbers *t, struct mem *mem)
{
    mem_free(mem, t->records, t->cap * sizeof *t->records);
}

struct open_txn *record_numbers_find(const struct record_numbers *t, uint32_t number)
{
    return number <= t->cap ? t->records[number - 1] : NULL;
}

void record_numbers_add(struct record_numbers *t, struct mem *mem, struct open_txn *o)
{
    if (o->record_number > t->cap) {
        const uint32_t cap = (uint32_t)max_u64(2 * (uint64_t)t->cap, o->record_number);

        t->records = mem_resize(mem, t->records, t->cap * sizeof *t->records,
                                cap * sizeof *t->records);
        memset(t->records + t->cap, 0, (cap - t->cap) * sizeof *t->records);
        t->cap = cap;
    }
    check(t->records[o->record_number - 1] == NULL);
    t->records[o->record_number - 1] = o;
}

void record_numbers_remove(struct record_numbers *t, struct open_txn *o, bool is_overwritten)
{
    t->records[o->record_number - 1] = NULL;
    if (!is_overwritten && o->record_number <= t->first_unused)
        t->first_unused = o->record_number - 1;
    dlist_remove(&t->finished, &o->finished_link);
}

uint32_t record_numbers_choose(struct record_numbers *t)
{
    if (t->finished.last != NULL)
        return CONTAINER_OF(t->finished.last, struct open_txn, finished_link)->record_number;
    while (t->first_unused < t->cap && t->records[t->first_unused] != NULL)
        t->first_unused++;
    return t->first_unused + 1;
}
