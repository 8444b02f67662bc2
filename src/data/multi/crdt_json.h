/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the JSON document that commands read from the cells of a CRDT collection
 * (crdt_collection.h). tests/model/multi/documents.py is the model.
 *
 * Each tree element of json/stored/layout.h has a cell with the same tree key. Under every conflict
 * rule, the cell keeps concurrent versions, and a removal affects only the versions that its
 * replica has seen. The latest version of a node is visible. A container's prefix follows from its
 * place and its generation, so the contents of two containers that are created concurrently merge.
 *
 * An edit never writes the containers around it. So an edit inside a concurrently deleted container
 * leaves an "orphan": an element that no path reaches. A container is "detached" if its header
 * exists but its node does not, or has another kind. A delete leaves the headers in place, because
 * the path of an orphan is computed from them. shard/multi/site_json_orphans.c reports and
 * removes the orphans and the detached headers.
 *
 *  D1  The document exists only if its root has a version.
 *  D2  Increments count only while their node has a version, and that version is a number
 *      without JSON_ORDER_REPLACEMENT.
 *  D3  These cells are in the index by cleanup time: a detached header, a node whose container has
 *      no header, and a cell that has only increments. Every orphan is one of them or lies below.
 *      So are the unchecked header of an array, and a node with a removal mark or an overridden
 *      renewal (crdt/renewal.h).
 *  D4  A detached header gets an even cleanup time. If it has no children at that time, it gets an
 *      odd one, and is removed then. By then the orphans further below it have been reported.
 *  D5  An entry that writes or removes an element of an array also writes the array's header. The
 *      change feed can then tell whether its reader has the current indexes.
 *  D6  At feature level 6, a new container gets a generation whose header does not exist. A header
 *      stays until its delete is stable, so no edit of a deleted container reaches the new one.
 *  D7  No replica writes an identity that another element of the array has. Two elements with one
 *      identity were therefore stored concurrently, and the header is then unchecked. */
#pragma once

#include "data/json/stored/document.h"
#include "data/multi/crdt_collection.h"

/* The order number of a root that was written under DOCUMENTS whole. Other roots have 0. */
enum { JSON_ORDER_WHOLE = 1 };
/* The lowest bit in the order number of an array element marks a number that has replaced another
 * element. Increments do not count, because they were meant for the old element. JSON.NUMINCRBY
 * therefore first removes the mark.
 *
 * The other bits are the element's identity, or 0. An element has an identity if it was written as
 * part of a whole array: the identity of its contents, plus 1 for each equal element. */
enum { JSON_ORDER_REPLACEMENT = 1 };

static inline uint64_t crdt_json_first_identity(uint64_t fingerprint)
{
    return 1 + (fingerprint >> 17);
}

/* The next order number in the header of an array is a sum of these values. */
enum {
    JSON_ARRAY_STORED = 1,    /* The write of this version has stored the whole array. */
    JSON_ARRAY_UNCHECKED = 2, /* Two elements may have the same identity. */
    JSON_ARRAY_REPLACED = 4,  /* This is added for each JSON.SET that has changed the array. */
};

/* Returns the next order number with which an edit replaces these versions of an array's header. */
uint64_t crdt_json_array_state(const struct reg *header);

/* Returns the ordinary tree of the document, which includes the orphans. */
static inline const struct tree *crdt_json_tree(const struct crdt_collection *b)
{
    return &crdt_collection_visible_tree(b, ITEM_JSON)->c.tree;
}

/* Decodes the cell with this tree key, or the head if `key` is empty, into the initialized `out`.
 * The values point into `scratch`. */
void crdt_json_load_cell(struct crdt_collection *b, struct bytes key, const struct writer_table *w,
                         struct buf *scratch, struct cell *out);
/* Opens the document for reading, without a memory limit. */
void crdt_json_open(struct json_document *d, const struct crdt_collection *b);
/* Returns 1 more than the highest generation that has a header at the root, or 0 if none has. */
uint64_t crdt_json_next_root_generation(const struct crdt_collection *b);
/* Works like json_decode_container(), for the current value of the node `key`. */
bool crdt_json_find_container(const struct crdt_collection *b, struct bytes key,
                              struct json_prefix *prefix);
/* Reads the header with the tree key `key`. Returns false if there is none. */
bool crdt_json_find_header(const struct crdt_collection *b, struct bytes key,
                           struct json_header *out);
/* Returns whether the container with this header key exists. If so, sets *container_key. */
bool crdt_json_is_attached(const struct crdt_collection *b, struct bytes header_key,
                           struct bytes *container_key);
/* Returns whether all containers around the node `key` exist. */
bool crdt_json_is_reachable(const struct crdt_collection *b, struct bytes key);
/* Returns whether `c`, the stored cell with the tree key `key`, is one of those in D3. */
bool crdt_json_needs_cleanup(const struct crdt_collection *b, struct bytes key,
                             const struct cell *c);

/* Sets *value to the tree element that results from a cell. Returns false if there is none. The
 * result may point into `scratch`. */
bool crdt_json_cell_value(struct bytes key, const struct cell *c, struct buf *scratch,
                          struct bytes *value);
/* Returns whether the node `key` with this stored value is a number for which increments count. */
bool crdt_json_takes_increments(struct bytes key, struct bytes value);
/* Implements merge_type.add_increments (type.h). */
struct bytes crdt_json_add_increments(const struct cell *c, const struct visible_state *visible,
                                      struct bytes base, int64_t now_ms, struct buf *scratch);
/* Returns whether two stored nodes differ at most in their order numbers. */
bool crdt_json_is_same_value(struct bytes a, struct bytes b);
/* Returns whether clients have written different values to a node concurrently. */
bool crdt_json_has_different_values(const struct reg *node);
/* Appends the JSON text of a stored node. A container is written as empty. A string is cut off
 * after about `max_bytes`. */
void crdt_json_put_text(struct buf *out, struct bytes value, size_t max_bytes);
/* Works like crdt_json_put_text() for a version of the node `key`, but includes the descendants. */
void crdt_json_put_version(struct buf *out, const struct crdt_collection *b, struct bytes key,
                           struct bytes value, size_t max_bytes);
/* Appends the text of each distinct version in `root` as a blob, the latest last. Returns their
 * number. With `is_lww`, only the latest version counts. Unless `w` is NULL, a document that
 * expired before another one was created is left out (json_ttl.h). */
uint32_t crdt_json_put_siblings(struct buf *out, struct crdt_collection *b, const struct reg *root,
                                bool is_lww, const struct writer_table *w);
/* Appends the text of the current node `key` and its descendants. With `max_bytes` 0, the text is
 * never cut off. */
void crdt_json_put_value(struct buf *out, const struct crdt_collection *b, struct bytes key,
                         size_t max_bytes);
/* Appends the path that follows from a node's valid tree key alone. Below the root's children, that
 * path matches the node's name at any depth. An array index is unknown, and is written as "*". */
void crdt_json_put_short_path(struct buf *out, struct bytes key);
