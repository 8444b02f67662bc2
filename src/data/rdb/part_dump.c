/* SPDX-License-Identifier: Apache-2.0 */
/* Splits a hash, set, sorted set or list into parts for a backup. See part_dump.h. */
#include "data/rdb/part_dump.h"

#include "base/check.h"
#include "data/backup_format.h"
#include "data/collection/hash_order.h"
#include "data/type.h"

/* A backup splits a large collection into several DUMP payloads (parts). dump_measure_part()
 * measures a part by visiting elements in B+tree order, but a small hash is written in
 * insertion order. The two orders select the same elements only because such a hash
 * always fits into a single part. */
static_assert((int)HASH_ORDER_FIELDS_MAX <= (int)BACKUP_PART_ELEMENTS &&
                  HASH_ORDER_FIELDS_MAX * 3 * HASH_ORDER_BYTES_MAX < BACKUP_PIECE_BYTES,
              "an ordered hash fits into one part");

struct dump_part dump_measure_part(const struct part_dump *d, uint64_t n_done)
{
    const uint64_t n_total = collection_count(d->c, d->type);
    struct dump_part part = {.n_done = n_done};
    struct tree_iter ahead;
    struct tree_element element;

    tree_seek_rank(&ahead, &d->c->tree, n_done);
    for (; part.n_done < n_total && part.n_elements < BACKUP_PART_ELEMENTS &&
           part.element_bytes < BACKUP_PIECE_BYTES;
         part.n_done++) {
        check(tree_next(&ahead, &element));
        part.element_bytes += dump_element_bytes(d->c, d->type, &element);
        part.n_elements++;
    }
    tree_iter_close(&ahead);
    return part;
}

static struct dump_part select_part_elements(struct part_dump *d, uint64_t n_done, struct buf *out)
{
    struct dump_part part = dump_measure_part(d, n_done);

    dump_put_collection_header(out, d->c, d->type, part.n_elements);
    part.footer_kind = out->at[0];
    return part;
}

const struct backup_type elements_backup = {NULL, NULL, NULL, select_part_elements};
