/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers the last TTL extension of a bitmap or HyperLogLog in its register (reg.h).
 *
 * An expiry time belongs to one version, and is removed with that version. PFADD and SETBIT replace
 * a version by a new one with the same TTL. A concurrent extension therefore "misses" the new
 * version, and would leave no trace. So the register also holds the extension itself, until a later
 * EXPIRE, SET or DEL. The register is in every checkpoint and state transfer, so any replica can
 * find the missed version and write it again (shard/multi/site_ttl_extension.c).
 *
 * The remembered extension depends on the order in which concurrent writes arrive. So it affects
 * neither reads nor digests. It is stored only beside a version whose rule has the flag
 * MERGE_STORES_EXTENSION (rule.h). tests/model/multi/ttl_extension.py is the model. */
#pragma once

#include "crdt/dot.h"

struct reg;
struct value_version;

struct ttl_extension {
    /* The id and timestamp of the write that set the TTL. dot.n is 0 if there is no extension. */
    struct dot dot;
    int64_t time;
    /* This and earlier extensions keep the key alive from `since_ms` to `until_ms`, which is
     * INT64_MAX after PERSIST. */
    int64_t since_ms, until_ms;
};

/* Returns the result of two concurrent extensions, each of which may be absent. The later one wins
 * if `lww` is true, and otherwise the longer one. */
struct ttl_extension ttl_extension_join(struct ttl_extension a, struct ttl_extension b, bool lww);

/* Remembers the write `x` of an expiry time, if the register has a version with a merge rule. */
void reg_remember_extension(struct reg *r, struct ttl_extension x);
/* Remembers the extensions of the versions without a merge rule. Call this before a write with a
 * merge rule replaces those versions. */
void reg_remember_plain_extensions(struct reg *r);
/* Sets the extension of `out`, which has the merged versions of `a` and `b` (reg_merge()). */
void reg_merge_extensions(struct reg *out, const struct reg *a, const struct version_vector *seen_a,
                          const struct reg *b, const struct version_vector *seen_b);

/* Returns the version in whose header the extension is stored, or NULL if it is not stored. */
const struct value_version *reg_extension_holder(const struct reg *r);
/* Returns whether `v` has a merge rule, and expires although the register's extension should have
 * kept `v` alive. */
bool reg_extension_missed(const struct reg *r, const struct value_version *v);
