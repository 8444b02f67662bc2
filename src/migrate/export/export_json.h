/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a JSON document of a backup into a value of RedisJSON (data/json/rdb/rdb.h).
 *
 * The parts of a large document are not in the order of its text, so they are collected in memory.
 * An export therefore needs about three times the size of its largest document. */
#pragma once

#include "migrate/export/export_input.h"
#include "tree/tree.h"

struct export_json {
    struct export_file *out;
    struct buf pages; /* A struct buf for each page number. */
    struct tree_pages page_store;
    struct tree tree;
};

/* Starts a document, whose key has been written to `out`. `*j` must not be moved afterwards. */
void export_json_begin(struct export_json *j, struct export_file *out, struct mem *mem);
/* Reads a payload from after its first byte up to its footer. */
void export_json_add_payload(struct export_json *j, struct export_input *in);
/* Writes the document if it came in parts, and frees the memory. */
void export_json_end(struct export_json *j);
