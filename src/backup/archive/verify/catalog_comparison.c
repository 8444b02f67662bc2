/* SPDX-License-Identifier: Apache-2.0 */
/* Matches the items of two catalogs. See catalog_comparison.h. */
#include "backup/archive/verify/catalog_comparison.h"

#include <stdio.h>

#include "backup/archive/catalog_keys.h"
#include "backup/archive/write/cluster_recorder.h"
#include "base/hash.h"

/* The values are part of the id, so that two changes at the moments of two snapshots are not taken
 * for one difference. */
static bool suspect_item(struct digest_comparison *c, struct bytes key, struct bytes value)
{
    return digest_comparison_suspect(c, hash64_seed(value, hash64(key)));
}

static void describe_item(struct bytes key, char *part, size_t part_size)
{
    struct bytes name;
    const enum catalog_key kind = catalog_key_parse(key, &name);

    snprintf(part, part_size, "%s %.*s",
             kind == CATALOG_KEY_KEYSPACE   ? "the options of keyspace"
             : kind == CATALOG_KEY_FUNCTION ? "function library"
                                            : "the",
             BYTES_ARGS(name));
}

bool catalog_compare(struct bytes effects, const struct restore_plan *plan,
                     const struct archive_options *options, struct digest_comparison *c, char *part,
                     size_t part_size)
{
    const struct catalog_item *item = (const void *)plan->items.at;
    const size_t n = plan->items.len / sizeof *item;
    struct hmap unmatched = hmap_new(plan->items.mem);
    bool differs = false;
    struct effect e;

    for (size_t i = 0; i < n; i++)
        (void)hmap_put(&unmatched, hash64(buf_bytes(&item[i].key)), (void *)(uintptr_t)&item[i]);
    for (struct cursor in = cursor_of(effects); !differs && effect_decode(&in, &e) == EFFECT_OK;) {
        if (e.kind != EFFECT_PUT || !cluster_recorder_stores_key(options, e.key)) continue;
        const struct catalog_item *stored = hmap_remove(&unmatched, hash64(e.key));
        differs = (stored == NULL || !bytes_equal(buf_bytes(&stored->value), e.value)) &&
                  suspect_item(c, e.key, e.value);
        if (differs) describe_item(e.key, part, part_size);
    }
    for (size_t i = 0; !differs && i < n; i++) {
        const struct bytes key = buf_bytes(&item[i].key);
        differs = hmap_find(&unmatched, hash64(key)) != NULL &&
                  suspect_item(c, key, buf_bytes(&item[i].value));
        if (differs) describe_item(key, part, part_size);
    }
    hmap_free(&unmatched);
    return differs;
}
