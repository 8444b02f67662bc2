/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates the disk space that a store needs. See disk_size.h. */
#include "store/disk_size.h"

#include "store/store_state.h"

uint64_t store_disk_size(const struct store *s)
{
    const struct kv kv = s->config.kv;
    uint64_t bytes = store_memtable_bytes(s);
    struct engine_key prefix;

    for (const char *kind = "DPT"; *kind != 0; kind++) {
        engine_key_for_prefix(&prefix, *kind, s->root.gen);
        bytes += kv.ops->estimate_bytes(kv.engine, engine_key_bytes(&prefix));
    }
    return bytes;
}
