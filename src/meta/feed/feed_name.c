/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and formats the names of change feed streams. See feed_name.h. */
#include "meta/feed/feed_name.h"

#include <stdio.h>

#include "base/hex.h"
#include "base/text.h"
#include "meta/former_shard.h"
#include "meta/reshard.h"

enum { CLUSTER_DIGITS = 8 };

static bool skip_text(struct cursor *in, const char *text)
{
    const size_t len = strlen(text);

    if (cursor_remaining(in) < len || memcmp(in->at, text, len) != 0) return false;
    in->at += len;
    return true;
}

/* Reads the bytes up to the next `end`, or up to the end of the input. */
static struct bytes read_until(struct cursor *in, uint8_t end)
{
    const uint8_t *start = in->at;

    while (in->at < in->end && *in->at != end)
        in->at++;
    return (struct bytes){start, (size_t)(in->at - start)};
}

static bool parse_cluster_prefix(struct bytes text, uint32_t *out)
{
    uint64_t prefix;

    if (!hex_parse_number(text, CLUSTER_DIGITS, &prefix)) return false;
    *out = (uint32_t)prefix;
    return true;
}

bool feed_name_parse_text(struct bytes text, struct feed_name *out)
{
    int64_t group;

    if (!feed_name_has_prefix(text)) return false;
    struct cursor in = cursor_of(text);
    if (!skip_text(&in, "__feed__:{")) return false;
    out->keyspace = read_until(&in, '}');
    if (out->keyspace.len == 0 || out->keyspace.len > META_NAME_MAX || !skip_text(&in, "}:") ||
        !parse_i64(read_until(&in, ':'), &group) || group < 0 || group > UINT32_MAX ||
        !skip_text(&in, ":") || !parse_cluster_prefix(read_until(&in, ':'), &out->cluster))
        return false;
    out->group.v = (uint32_t)group;
    out->form = skip_text(&in, ":raw") ? FEED_RAW : skip_text(&in, ":full") ? FEED_FULL : FEED_JSON;
    return cursor_remaining(&in) == 0;
}

static uint32_t cluster_id_prefix(const struct meta *m)
{
    return (uint32_t)(m->cluster.id.v >> 32);
}

struct feed_name feed_name_for_shard(const struct meta *m, struct bytes keyspace,
                                     struct group_id group)
{
    return (struct feed_name){keyspace, group, cluster_id_prefix(m), FEED_JSON};
}

struct bytes feed_name_format(const struct feed_name *name, char out[FEED_NAME_MAX])
{
    static const char *const suffixes[] = {
        [FEED_JSON] = "", [FEED_RAW] = ":raw", [FEED_FULL] = ":full"};

    snprintf(out, FEED_NAME_MAX, "__feed__:{%.*s}:%u:%08x%s", BYTES_ARGS(name->keyspace),
             name->group.v, name->cluster, suffixes[name->form]);
    return bytes_of_str(out);
}

bool feed_name_is_supported(const struct meta *m, const struct feed_name *name)
{
    const bool needs_full_feed = name->form == FEED_FULL || feed_name_is_catalog(name);

    return m->cluster.feature_level >=
           (needs_full_feed ? META_FEATURE_FULL_FEED : META_FEATURE_FEED);
}

bool feed_name_is_foreign(const struct meta *m, const struct feed_name *name)
{
    return name->cluster != cluster_id_prefix(m);
}

const struct meta_shard *feed_name_find_shard(const struct meta *m, const struct feed_name *name)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(m, name->keyspace);
    const struct meta_shard *shard = meta_shard(m, name->group);

    if (!feed_name_is_supported(m, name) || feed_name_is_foreign(m, name)) return NULL;
    if (feed_name_is_catalog(name)) return name->group.v == META_GROUP ? shard : NULL;
    if (meta_shard_is_dropped(shard))
        return name->form == FEED_FULL &&
                       bytes_equal(name->keyspace, bytes_of_str(shard->dropped.name))
                   ? shard
                   : NULL;
    if (k == NULL || shard == NULL) return NULL;
    return shard->keyspace == k->id || feed_name_is_resharded(m, name) ? shard : NULL;
}

bool feed_name_is_resharded(const struct meta *m, const struct feed_name *name)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(m, name->keyspace);

    return k != NULL && meta_reshard_successor_keyspace(m, name->group) == k->id;
}

bool feed_name_is_logically_resharded(const struct meta *m, const struct feed_name *name)
{
    return !feed_name_is_foreign(m, name) && feed_name_is_resharded(m, name) &&
           meta_reshard_cutover_of_source(m, name->group)->source_mode != 0;
}

bool feed_name_is_live(const struct meta *m, struct bytes text)
{
    struct feed_name name;

    return feed_name_parse_text(text, &name) &&
           (feed_name_find_shard(m, &name) != NULL || feed_name_is_logically_resharded(m, &name));
}
