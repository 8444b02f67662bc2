/* SPDX-License-Identifier: Apache-2.0 */
/* Parses, validates, prints and encodes the keyspace options REGIONS and SURVIVE.
 *
 * REGIONS is a list such as "eu:3,us:1". Each entry (a "row") gives the number of
 * replicas of each shard in one region. The first row is the "home region". A row "votes"
 * if its replicas may be voters: the home region always does, and the other rows do with
 * SURVIVE region and in the modes without a leader.
 *
 * This file knows nothing of the cluster's servers. placement_region.h applies the rows. */
#pragma once

#include "meta/policy.h"

/* Sets the rows of `p` from the value of REGIONS, where "none" removes them. On failure,
 * writes the error to `error_text` and leaves `p` unchanged. */
MUST_USE bool regions_parse(struct policy *p, struct bytes text, struct buf *error_text);
/* Computes p->replicas and p->learners from the REGIONS option, if it is set. */
void regions_derive_replica_counts(struct policy *p);
/* Returns whether REGIONS is valid for the keyspace's mode and, with SURVIVE region, tolerates the
 * loss of any one region. If not, writes the error to `error_text`. */
MUST_USE bool regions_are_consistent(const struct policy *p, struct buf *error_text);
/* Returns whether the replica counts allow writes to continue after the loss of any one
 * server. */
bool regions_can_survive_zone(const struct policy *p);
/* Returns the largest failure that the keyspace survives: "region" or "zone", or "none" if there
 * are too few voters for either. */
const char *regions_survive_name(const struct policy *p);
/* Returns the index of the row of `region`, or p->n_regions if it is not listed. */
uint32_t regions_find_row(const struct policy *p, struct bytes region);
/* Returns whether the replicas in region p->regions[row] may be voters. `row` may be p->n_regions,
 * which stands for a region that is not listed. */
bool regions_row_can_vote(const struct policy *p, uint32_t row);
/* Moves a row to the front, so that its region becomes the home region. */
void regions_set_home(struct policy *p, uint32_t row);
/* Returns whether two policies have the same REGIONS and SURVIVE. */
bool regions_equal(const struct policy *a, const struct policy *b);
/* Returns whether `after` allows replicas in a region in which `before` does not. */
bool regions_are_widened(const struct policy *before, const struct policy *after);
/* Appends the value of REGIONS. */
void regions_print(struct buf *out, const struct policy *p);
/* Appends the binary form of REGIONS and SURVIVE, or nothing if there are no rows. */
void regions_encode(struct buf *out, const struct policy *p);
/* Reads the output of regions_encode() into a policy that policy_decode() has filled.
 * Returns false if the input is malformed. */
MUST_USE bool regions_decode(struct cursor *in, struct policy *p);
