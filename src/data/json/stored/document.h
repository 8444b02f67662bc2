/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the tree of a stored document (layout.h) as a source (source.h).
 *
 *      json_document_open(&d, &tree, load_value, ctx, mem);
 *      json_put_node(out, &d.source, &d.root);
 *      json_document_close(&d);
 *
 * Nodes are valid until the document is closed or the tree changes. Any set of valid elements reads
 * as valid JSON: a missing root is null, and elements that no path reaches are ignored. */
#pragma once

#include "base/hmap.h"
#include "data/json/stored/layout.h"
#include "tree/tree.h"

/* Appends the value of an element that is too large for the tree to load. */
typedef void json_load_fn(void *ctx, const struct tree_element *element, struct buf *out);

struct json_document {
    struct json_source source;
    struct json_node root;
    const struct tree *tree;
    /* Set this after opening if json_node_key() is not needed. That saves copying the keys. */
    bool omits_keys;
    /* A name or string exceeded the memory limit, and was returned as empty. The caller must
     * discard what it has read. */
    bool is_out_of_memory;
    bool ignores_memory_limit; /* Set this after opening to prevent that failure. */
    uint64_t n_reads;          /* The number of nodes that were read, including repetitions. */

    /* The remaining fields are private. */
    json_load_fn *load_value;
    void *ctx;
    struct mem *mem;
    /* Tree keys and large values are copied into blocks that never move. */
    uint8_t *free_at;
    size_t free_bytes;
    struct buf blocks;  /* An array of struct buf. */
    struct hmap loaded; /* Maps the page number of a loaded large value to its bytes. */
    uint8_t first_block[256];
};

/* Opens a document. `*d` must not be moved afterwards. */
void json_document_open(struct json_document *d, const struct tree *tree, json_load_fn *load_value,
                        void *ctx, struct mem *mem);
void json_document_close(struct json_document *d);

/* Returns the tree key of a node of a stored document. */
static inline struct bytes json_node_key(const struct json_node *node)
{
    return node->handle.bytes;
}
/* Returns the prefix of a container of a stored document. */
struct json_prefix json_node_prefix(const struct json_node *container);

/* Finds the node with this valid tree key, which must stay valid as long as the node. */
bool json_document_find(struct json_document *d, struct bytes key, struct json_node *out);
/* Returns the order number of the member with this tree key, or 0 if there is no such member. */
uint64_t json_document_order(struct json_document *d, struct bytes key);
/* Appends the path of the node with this tree key, such as $.items[2]. The node itself need not
 * exist; an array element then has the index that it would get. Returns false if one of its
 * ancestors is missing. */
bool json_document_put_path(struct json_document *d, struct bytes key, struct buf *out);
