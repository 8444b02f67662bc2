/* SPDX-License-Identifier: Apache-2.0 */
/* The names of change feed streams: __feed__:{KEYSPACE}:GROUP:CLUSTER, optionally followed
 * by :prefix=TEXT (feed_prefixes.h), and then by :raw or :full. CLUSTER is the first 8 hexadecimal
 * digits of the cluster id. The catalog stream has the keyspace `*` and the group of the meta
 * shard. Its prefixes apply only to the streams that it announces.
 *
 * A name is "well-formed" if it has this syntax, and "live" if it also names a shard of this
 * cluster. Only live names are reserved. Any other name may be an ordinary key. */
#pragma once

#include "data/feed/encoder.h"
#include "meta/feed/feed_prefixes.h"
#include "meta/meta.h"

enum { FEED_NAME_MAX = META_NAME_MAX + 48 + FEED_PREFIX_TEXT_MAX };

#define FEED_CATALOG_KEYSPACE BYTES_OF("*")

struct feed_name {
    struct bytes keyspace;
    struct group_id group;
    uint32_t cluster;
    enum feed_form form;
    struct bytes prefixes; /* Empty if the stream has all keys. */
};

static inline bool feed_name_is_catalog(const struct feed_name *name)
{
    return bytes_equal(name->keyspace, FEED_CATALOG_KEYSPACE);
}

/* Returns false for almost every text that is not a well-formed name. The test is fast
 * enough for each argument of each command. */
static inline bool feed_name_has_prefix(struct bytes text)
{
    return text.len >= sizeof "__feed__:{k}:1:12345678" - 1 &&
           UNLIKELY(memcmp(text.at, "__feed__", 8) == 0);
}

/* Parses `text`. Returns false if it is not well-formed. */
MUST_USE bool feed_name_parse_text(struct bytes text, struct feed_name *out);
/* Returns the name of the stream of `group`, a shard of the keyspace `keyspace`. */
struct feed_name feed_name_for_shard(const struct meta *m, struct bytes keyspace,
                                     struct group_id group);
/* Writes the name to `out` and returns the text. */
struct bytes feed_name_format(const struct feed_name *name, char out[FEED_NAME_MAX]);
/* Returns whether the cluster's feature level allows the stream. */
bool feed_name_is_supported(const struct meta *m, const struct feed_name *name);
/* Returns whether the name belongs to another cluster. */
bool feed_name_is_foreign(const struct meta *m, const struct feed_name *name);
/* Returns the shard of this cluster that the stream name refers to, or NULL if there is none. */
const struct meta_shard *feed_name_find_shard(const struct meta *m, const struct feed_name *name);
/* Returns whether a resharding has replaced the named shard. The name remains valid for as long as
 * that shard keeps its log (former_shard.h). */
bool feed_name_is_resharded(const struct meta *m, const struct feed_name *name);
/* Returns whether a logical resharding has replaced the named shard. The name remains valid for as
 * long as the metadata has that cutover, even without the shard. */
bool feed_name_is_logically_resharded(const struct meta *m, const struct feed_name *name);
/* Returns whether `text` is the name of the feed stream of a shard of this cluster. */
bool feed_name_is_live(const struct meta *m, struct bytes text);
