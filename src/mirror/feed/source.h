/* SPDX-License-Identifier: Apache-2.0 */
/* Reads single entries from the source cluster, outside the cluster feed. */
#pragma once

#include "mirror/feed/cluster_feed.h"

#define CATALOG_KEYSPACE "keyspace/"
#define CATALOG_FUNCTION "function/"
#define CATALOG_USERS "users"

/* The first entry of a reply to XREAD. */
struct source_entry {
    struct owned_reply reply;
    struct bytes id, effects;
    int64_t commit_ms;
    const struct resp_value *fields;
};

/* Returns the pair of id and fields of the first entry in a reply to XREAD, or NULL. */
const struct resp_value *source_find_first_entry(const struct resp_value *v);
/* Reads the entry after `id` without waiting. For the catalog and the id "0", that is the whole
 * catalog. Returns false on failure, with the reason in r->link.error. Free out->reply
 * afterwards. */
MUST_USE bool source_read_entry(struct feed_reader *r, struct bytes stream, struct bytes id,
                                struct source_entry *out);
/* Returns whether the reader's last failure is permanent. */
bool source_has_refused(const struct feed_reader *r);

/* A key of the catalog. */
struct catalog_item {
    struct bytes name, value; /* The name is the key without its prefix. */
    bool is_deleted;
};

/* Reads the next effect whose key starts with `prefix`. Returns false at the end. */
bool catalog_next(struct cursor *effects, const char *prefix, struct catalog_item *out);
/* Finds the effect on the key that consists of `prefix` and `name`. */
bool catalog_find(struct bytes effects, const char *prefix, struct bytes name,
                  struct catalog_item *out);
