/* SPDX-License-Identifier: Apache-2.0 */
/* Splits a large hash or set of an RDB file into parts that are in the order of the server's tree.
 * The server then appends whole pages. In the order of the file, every part would change pages all
 * over the tree, which is many times slower.
 *
 * The tree is ordered by a hash of the names. The elements are distributed into buckets by the
 * first byte of that hash, and then each bucket is sorted in memory. Full buckets are written to a
 * temporary file. A "run" is the elements that are sorted together. A collection of more than
 * 512 MB has several runs, so both memory and disk space are limited.
 *
 * If the temporary file cannot be written, the runs are only as long as memory allows. Otherwise
 * each call for the same key gives the same parts, which lets an import resume. */
#pragma once

#include "data/rdb/key.h"

/* The place for the temporary files of one import. */
struct sort_spool {
    const char *directory;
    bool has_warned;
};

/* Works like rdb_key_split_into_parts() for any collection, and sorts the elements if that pays.
 * Returns false only after printing an error, if the temporary file cannot be read. */
MUST_USE bool split_into_sorted_parts(struct sort_spool *spool, struct rdb_file *f,
                                      const struct rdb_record *key, rdb_part_fn *on_part,
                                      void *ctx);
