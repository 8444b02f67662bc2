/* SPDX-License-Identifier: Apache-2.0 */
/* The keyspace options REGIONS and SURVIVE. See region_option.h. */
#include "meta/region_option.h"

#include "base/text.h"
#include "meta/capability.h"
#include "meta/record.h"

static_assert((int)POLICY_REGION_NAME_MAX == (int)META_NAME_MAX, "meta_name_good()");
static_assert((int)POLICY_SITES_MAX <= (int)META_REPLICAS_MAX, "a record lists all sites");

static uint32_t min_u32(uint32_t a, uint32_t b)
{
    return a < b ? a : b;
}

static uint32_t total_replicas(const struct policy *p)
{
    uint32_t total = 0;

    for (uint32_t i = 0; i < p->n_regions; i++)
        total += p->regions[i].count;
    return total;
}

static uint32_t total_replicas_max(const struct policy *p)
{
    return BY_MODE(policy_column(p), POLICY_MEMBERS_MAX, POLICY_SITES_MAX, POLICY_MEMBERS_MAX);
}

uint32_t regions_find_row(const struct policy *p, struct bytes region)
{
    uint32_t row = 0;

    while (row < p->n_regions && !bytes_equal(bytes_of_str(p->regions[row].name), region))
        row++;
    return row;
}

bool regions_row_can_vote(const struct policy *p, uint32_t row)
{
    return row < p->n_regions && (row == 0 || p->survive == SURVIVE_REGION ||
                                  policy_has_capability(p, CAPABILITY_VOTERS_IN_ALL_REGIONS));
}

void regions_derive_replica_counts(struct policy *p)
{
    const uint32_t total = total_replicas(p);

    if (p->n_regions == 0) return;
    uint32_t voting = regions_row_can_vote(p, 1) ? total : p->regions[0].count;
    if (!policy_has_capability(p, CAPABILITY_MERGES_WRITES))
        voting = min_u32(voting, POLICY_REPLICAS_MAX);
    /* A total above UINT8_MAX is capped here, and regions_are_consistent() rejects it. */
    p->replicas = (uint8_t)min_u32(voting, UINT8_MAX);
    p->learners = (uint8_t)min_u32(total - voting, UINT8_MAX);
}

void regions_set_home(struct policy *p, uint32_t row)
{
    check(row < p->n_regions);

    const struct policy_region home = p->regions[row];
    memmove(&p->regions[1], &p->regions[0], row * sizeof home);
    p->regions[0] = home;
    regions_derive_replica_counts(p);
}

bool regions_equal(const struct policy *a, const struct policy *b)
{
    if (a->n_regions != b->n_regions || a->survive != b->survive) return false;
    for (uint32_t i = 0; i < a->n_regions; i++)
        if (a->regions[i].count != b->regions[i].count ||
            strcmp(a->regions[i].name, b->regions[i].name) != 0)
            return false;
    return true;
}

bool regions_are_widened(const struct policy *before, const struct policy *after)
{
    if (before->n_regions == 0) return false;
    for (uint32_t i = 0; i < after->n_regions; i++)
        if (regions_find_row(before, bytes_of_str(after->regions[i].name)) == before->n_regions)
            return true;
    return after->n_regions == 0;
}

/* ---- parsing ---- */

static void append_region_row(struct policy *p, struct bytes name, uint8_t count)
{
    struct policy_region *row = &p->regions[p->n_regions++];

    *row = (struct policy_region){.count = count};
    memcpy(row->name, name.at, name.len);
}

/* Parses one entry, such as "eu:3", and appends it to the rows of `p`. */
static bool parse_region_row(struct policy *p, struct bytes entry, struct buf *error_text)
{
    const uint8_t *colon = entry.len > 0 ? memchr(entry.at, ':', entry.len) : NULL;
    int64_t count;

    if (colon == NULL) {
        buf_putf(error_text,
                 "BADPOLICY REGIONS entry '%.*s' is not region:count; use a list such as "
                 "eu:3,us:1 or none",
                 meta_printable_len(entry), (const char *)entry.at);
        return false;
    }
    const struct bytes name = {entry.at, (size_t)(colon - entry.at)};
    const struct bytes number = {colon + 1, entry.len - name.len - 1};
    if (!meta_name_is_valid(name)) {
        buf_putf(error_text,
                 "BADPOLICY REGIONS has the invalid name '%.*s'; a region must be 1 to 64 "
                 "of the characters A-Z a-z 0-9 _ . -",
                 meta_printable_len(name), (const char *)name.at);
    } else if (regions_find_row(p, name) < p->n_regions) {
        buf_putf(error_text, "BADPOLICY REGIONS lists region '%.*s' twice",
                 meta_printable_len(name), (const char *)name.at);
    } else if (!parse_i64(number, &count) || count < 1 || count > total_replicas_max(p)) {
        buf_putf(error_text,
                 "BADPOLICY REGIONS count '%.*s' of region '%.*s' is not a number from 1 "
                 "to %u",
                 meta_printable_len(number), (const char *)number.at, meta_printable_len(name),
                 (const char *)name.at, total_replicas_max(p));
    } else if (p->n_regions == POLICY_REGIONS_MAX) {
        buf_putf(error_text, "BADPOLICY REGIONS lists too many regions: at most %d",
                 POLICY_REGIONS_MAX);
    } else {
        append_region_row(p, name, (uint8_t)count);
        return true;
    }
    return false;
}

bool regions_parse(struct policy *p, struct bytes text, struct buf *error_text)
{
    struct policy next = *p;
    size_t start = 0;

    next.n_regions = 0;
    if (bytes_equal_nocase(text, "none")) {
        /* Without REGIONS, keep the replica counts, capped at the maximums of REPLICAS and
         * LEARNERS. */
        next.replicas = (uint8_t)min_u32(p->replicas, POLICY_REPLICAS_MAX);
        next.learners = (uint8_t)min_u32(p->learners, POLICY_LEARNERS_MAX);
        next.survive = SURVIVE_ZONE;
        *p = next;
        return true;
    }
    if (text.len == 0) text = BYTES_OF("");
    for (size_t i = 0; i <= text.len; i++) {
        if (i < text.len && text.at[i] != ',') continue;
        if (!parse_region_row(&next, (struct bytes){text.at + start, i - start}, error_text))
            return false;
        start = i + 1;
    }
    *p = next;
    return true;
}

/* ---- validation ---- */

bool regions_can_survive_zone(const struct policy *p)
{
    if (policy_has_capability(p, CAPABILITY_MERGES_WRITES)) return p->replicas >= 2;
    return p->replicas >= 3 && !policy_has_single_voter(p);
}

const char *regions_survive_name(const struct policy *p)
{
    if (p->survive == SURVIVE_REGION) return "region";
    return regions_can_survive_zone(p) ? "zone" : "none";
}

/* Returns whether the remaining regions can elect a leader and commit writes after the
 * loss of any one region. If not, writes the error to `error_text`. */
static bool check_survives_region_loss(const struct policy *p, struct buf *error_text)
{
    const uint32_t total = total_replicas(p);
    const struct policy_region *largest = &p->regions[0];

    for (uint32_t i = 1; i < p->n_regions; i++)
        if (p->regions[i].count > largest->count) largest = &p->regions[i];
    const bool counts_acks = policy_replies_before_commit(p) && p->ack != ACK_ASYNC;
    if (policy_has_single_voter(p))
        buf_putf(error_text, "BADPOLICY SURVIVE region requires FAILOVER auto");
    else if (total != 3 && total != 5)
        buf_putf(error_text,
                 "BADPOLICY SURVIVE region requires 3 or 5 replicas, but REGIONS has %u", total);
    else if (largest->count > total / 2)
        buf_putf(error_text,
                 "BADPOLICY SURVIVE region is impossible because region '%s' has a "
                 "majority, %u of %u replicas; use at least three regions, or SURVIVE zone",
                 largest->name, largest->count, total);
    /* With a smaller ACK, a write can be in one region only, and an election needs a vote
     * from that region. With a larger ACK, too few followers remain. */
    else if (counts_acks && (p->ack < largest->count || p->ack >= total - largest->count))
        buf_putf(error_text,
                 "BADPOLICY SURVIVE region with these REGIONS requires ACK async or ACK "
                 "%u; otherwise writes stop when region '%s' is lost",
                 largest->count, largest->name);
    else
        return true;
    return false;
}

bool regions_are_consistent(const struct policy *p, struct buf *error_text)
{
    const uint32_t total = total_replicas(p);

    if (p->n_regions == 0) return true;
    if (policy_has_capability(p, CAPABILITY_JOINT_MEMBER_LISTS) && total != 1 && total != 3 &&
        total != 5) {
        buf_putf(error_text,
                 "BADPOLICY MODE paxos has no learners and requires 1, 3 or 5 replicas, but "
                 "REGIONS has %u",
                 total);
        return false;
    }
    if (total > total_replicas_max(p)) {
        buf_putf(error_text, "BADPOLICY REGIONS has %u replicas; MODE %s allows at most %u", total,
                 policy_mode_name(p->mode), total_replicas_max(p));
        return false;
    }
    if (p->survive != SURVIVE_REGION) return true;
    if (!policy_has_capability(p, CAPABILITY_MERGES_WRITES))
        return check_survives_region_loss(p, error_text);
    if (p->n_regions == 1)
        buf_putf(error_text, "BADPOLICY SURVIVE region requires at least two regions in REGIONS");
    return p->n_regions > 1;
}

/* ---- printing and encoding ---- */

void regions_print(struct buf *out, const struct policy *p)
{
    for (uint32_t i = 0; i < p->n_regions; i++)
        buf_putf(out, "%s%s:%u", i > 0 ? "," : "", p->regions[i].name, p->regions[i].count);
}

void regions_encode(struct buf *out, const struct policy *p)
{
    if (p->n_regions == 0) return;
    buf_put_u8(out, (uint8_t)p->survive);
    buf_put_u8(out, p->n_regions);
    for (uint32_t i = 0; i < p->n_regions; i++) {
        buf_put_blob(out, bytes_of_str(p->regions[i].name));
        buf_put_u8(out, p->regions[i].count);
    }
}

bool regions_decode(struct cursor *in, struct policy *p)
{
    uint8_t survive, n, count;
    struct bytes name;

    if (!get_u8(in, &survive) || survive >= SURVIVE_END) return false;
    if (!get_u8(in, &n) || n == 0 || n > POLICY_REGIONS_MAX) return false;
    p->survive = (enum policy_survive)survive;
    p->n_regions = 0;
    while (p->n_regions < n) {
        if (!get_blob(in, &name) || !get_u8(in, &count) || count == 0) return false;
        if (!meta_name_is_valid(name) || regions_find_row(p, name) < p->n_regions) return false;
        append_region_row(p, name, count);
    }
    regions_derive_replica_counts(p);
    return total_replicas(p) <= total_replicas_max(p);
}
