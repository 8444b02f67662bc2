/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and formats the names of change feed streams. See feed_name.h. */
#include "meta/feed/feed_name.h"

#include <stdio.h>

#include "base/hex.h"
#include "base/text.h"
#include "meta/former_shard.h"
#include "meta/reshard.h"

enum { CLUSTER_DIGITS = 8 };

bool feed_name_parse_text(struct bytes text, struct feed_name *out)
{
    struct bytes number, digits;
    uint64_t cluster;
    int64_t group;

    if (!feed_name_has_prefix(text)) return false;
    if (!bytes_skip_prefix(&text, "__feed__:{") || !bytes_pop_until(&text, '}', &out->keyspace) ||
        out->keyspace.len == 0 || out->keyspace.len > META_NAME_MAX ||
        !bytes_skip_prefix(&text, ":") || !bytes_pop_until(&text, ':', &number) ||
        !parse_i64(number, &group) || group < 0 || group > UINT32_MAX)
        return false;
    bool has_form = bytes_pop_until(&text, ':', &digits);
    if (!hex_parse_number(has_form ? digits : text, CLUSTER_DIGITS, &cluster)) return false;
    out->prefixes = BYTES_OF("");
    if (has_form && bytes_skip_prefix(&text, "prefix=")) {
        has_form = bytes_pop_until(&text, ':', &out->prefixes);
        if (!has_form) out->prefixes = text;
        if (!feed_prefixes_are_valid(out->prefixes)) return false;
    }
    out->group.v = (uint32_t)group;
    out->cluster = (uint32_t)cluster;
    out->form = !has_form ? FEED_JSON : bytes_equal_str(text, "raw") ? FEED_RAW : FEED_FULL;
    return out->form != FEED_FULL || bytes_equal_str(text, "full");
}

static uint32_t cluster_id_prefix(const struct meta *m)
{
    return (uint32_t)(m->cluster.id.v >> 32);
}

struct feed_name feed_name_for_shard(const struct meta *m, struct bytes keyspace,
                                     struct group_id group)
{
    return (struct feed_name){keyspace, group, cluster_id_prefix(m), FEED_JSON, BYTES_OF("")};
}

struct bytes feed_name_format(const struct feed_name *name, char out[FEED_NAME_MAX])
{
    static const char *const suffixes[] = {
        [FEED_JSON] = "", [FEED_RAW] = ":raw", [FEED_FULL] = ":full"};

    snprintf(out, FEED_NAME_MAX, "__feed__:{%.*s}:%u:%08x%s%.*s%s", BYTES_ARGS(name->keyspace),
             name->group.v, name->cluster, name->prefixes.len > 0 ? ":prefix=" : "",
             BYTES_ARGS(name->prefixes), suffixes[name->form]);
    return bytes_of_str(out);
}

bool feed_name_is_supported(const struct meta *m, const struct feed_name *name)
{
    const bool needs_full_feed = name->form == FEED_FULL || feed_name_is_catalog(name);

    if (name->prefixes.len > 0) return m->cluster.feature_level >= META_FEATURE_FEED_PREFIXES;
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
