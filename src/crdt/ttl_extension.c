/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the remembered TTL extension of a register. See ttl_extension.h. */
#include "crdt/reg.h"

/* Returns `winner`. If `loser` lasted until `winner` began, the result begins with `loser`. */
static struct ttl_extension supersede(struct ttl_extension winner, struct ttl_extension loser)
{
    if (loser.dot.n != 0 && loser.since_ms < winner.since_ms && winner.since_ms <= loser.until_ms)
        winner.since_ms = loser.since_ms;
    return winner;
}

struct ttl_extension ttl_extension_join(struct ttl_extension a, struct ttl_extension b, bool lww)
{
    if (a.dot.n == 0 || b.dot.n == 0) return a.dot.n != 0 ? a : b;
    const bool a_wins = lww || a.until_ms == b.until_ms ? a.time >= b.time
                                                        : a.until_ms > b.until_ms;
    return a_wins ? supersede(a, b) : supersede(b, a);
}

static bool has_merge_rule(const struct value_version *v)
{
    return !v->is_tombstone && merge_rule_kind(v->rule) != MERGE_NONE;
}

void reg_remember_extension(struct reg *r, struct ttl_extension x)
{
    bool is_needed = r->extension.dot.n != 0;

    for (uint32_t i = 0; i < r->n; i++)
        is_needed |= has_merge_rule(&r->at[i]);
    if (LIKELY(!is_needed)) return;
    /* A write with a later timestamp may have seen the extension and shortened it on purpose. */
    r->extension = r->extension.dot.n == 0 || x.time >= r->extension.time
                       ? supersede(x, r->extension)
                       : ttl_extension_join(r->extension, x, r->lww);
}

/* Joins the register's extension with those of its versions without a merge rule. Ignores the
 * versions that are also in `kept`, which may be NULL. */
static struct ttl_extension join_plain_extensions(const struct reg *r, const struct reg *kept)
{
    struct ttl_extension x = r->extension;

    for (uint32_t i = 0; i < r->expiries.n; i++) {
        const struct part_expiry *e = &r->expiries.at[i];
        const struct value_version *v = reg_find_version(r, e->part);

        if (v == NULL || has_merge_rule(v) || dot_equal(e->dot, e->part) ||
            (kept != NULL && reg_find_version(kept, e->part) != NULL))
            continue;
        x = ttl_extension_join(
            x, (struct ttl_extension){e->dot, e->time, v->time / 1000, e->expires_at_ms}, r->lww);
    }
    return x;
}

void reg_remember_plain_extensions(struct reg *r)
{
    r->extension = join_plain_extensions(r, NULL);
}

void reg_merge_extensions(struct reg *out, const struct reg *a, const struct version_vector *seen_a,
                          const struct reg *b, const struct version_vector *seen_b)
{
    const struct ttl_extension none = {0};
    const struct ttl_extension x = join_plain_extensions(a, out), y = join_plain_extensions(b, out);
    /* A replica that has seen an extension and holds another one, or none, has replaced it. */
    const bool keeps_x = x.dot.n != 0 && !version_vector_includes(seen_b, x.dot);
    const bool keeps_y = y.dot.n != 0 && !version_vector_includes(seen_a, y.dot);

    if (keeps_x || keeps_y)
        out->extension = ttl_extension_join(keeps_x ? x : none, keeps_y ? y : none, out->lww);
    else if (x.dot.n != 0 && y.dot.n != 0)
        out->extension = x.until_ms <= y.until_ms ? supersede(x, y) : supersede(y, x);
    else
        out->extension = none;
}

const struct value_version *reg_extension_holder(const struct reg *r)
{
    for (uint32_t i = 0; i < r->n; i++)
        if (!r->at[i].is_tombstone && merge_rule_stores_extension(r->at[i].rule)) return &r->at[i];
    return NULL;
}

bool reg_extension_missed(const struct reg *r, const struct value_version *v)
{
    if (LIKELY(r->extension.dot.n == 0) || !has_merge_rule(v)) return false;
    const int64_t until_ms = reg_expires_at_ms(r, v->dot);

    return r->extension.since_ms <= until_ms && until_ms < r->extension.until_ms;
}
