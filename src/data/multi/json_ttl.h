/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the TTL of a JSON document from the versions of its head and root (feature level 6).
 * crdt_collection.h and crdt_json.h define those terms.
 *
 * Concurrent versions of the root can belong to different documents, for example if one replica has
 * deleted the key and created it again. The longest of all TTLs would then let one document expire
 * with the TTL of another, or outlive its own. So each version of the head names its document.
 *
 * A document gets an id when a command creates the key, and edits keep that id. Under DOCUMENTS
 * whole, the id is the creation time. Otherwise only documents that merge have the same id: an
 * object's id is its generation, an array's is the complement of its generation, and a scalar's is
 * unique. Each write of the root also renews the head (crdt/renewal.h), which links that version of
 * the root to its document, and keeps the TTL through a concurrent delete.
 *
 *  T1  A document has the longest TTL among its ordinary versions of the head, or else the TTL of
 *      its latest renewal. If the root's version has no link, all versions of the head count.
 *  T2  Siblings share one TTL if they have existed at the same time, as in crdt/lifetime.h.
 *  T3  The key has the TTL of the root's latest version. A whole document that expired before
 *      another one was created does not count.
 *
 * Such a version of the head is i64 expiry time or 0, i64 creation time, u64 document id, u64 link,
 * u8 flags. A shorter version has the document id 0 and no link. */
#pragma once

#include "crdt/reg.h"

enum json_head_flag {
    JSON_HEAD_STATED = 1, /* A command such as EXPIRE or PERSIST has written this version. */
    JSON_HEAD_WHOLE = 2,
    JSON_HEAD_LWW = 4,      /* In T1, the last written TTL wins instead of the longest. */
    JSON_HEAD_SIBLINGS = 8, /* T2 applies. */
};

enum { JSON_HEAD_BYTES = 4 * sizeof(uint64_t) + 1 };

struct json_head {
    int64_t expires_at_ms; /* INT64_MAX means no TTL. */
    int64_t created_us;
    uint64_t document;
    uint64_t link; /* json_head_link() of the root's version that the writer had. */
    uint8_t flags;
};

/* Returns the link to the version of the root with this id. The result is not 0. */
uint64_t json_head_link(struct dot root);
void json_head_encode(uint8_t out[JSON_HEAD_BYTES], struct json_head h);
struct json_head json_head_decode(const struct value_version *v);

/* Returns whether the head names several documents. If not, the root does not affect the TTL. */
bool json_ttl_has_several_documents(const struct reg *head);
/* Returns the document and the TTL of `v`, a version of the root. `v` may be NULL. The result is
 * all zeros if the head is empty. */
struct json_head json_ttl_of_version(const struct reg *head, const struct reg *root,
                                     const struct value_version *v);
/* Returns whether `v` is a whole document that expired before another one was created. */
bool json_ttl_is_outlived(const struct reg *head, const struct reg *root,
                          const struct value_version *v);
/* Works like json_ttl_of_version(), for the key (T3). */
struct json_head json_ttl_of_key(const struct reg *head, const struct reg *root);
/* Returns the first expiry time of the key or of a version of a whole document. */
int64_t json_ttl_first_expiry_ms(const struct reg *head, const struct reg *root);
