/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the admission check (meta/admission/admission.h) for the tools. A "policy text" has the
 * options of a keyspace in the form of a manifest (manifest.h). */
#pragma once

#include "meta/admission/admission.h"

/* Returns `base` with those options of the policy text that the admission check reads: MODE,
 * REGIONS, MAXMEMORY and EVICT. */
struct policy policy_overlay_text(struct mem *mem, struct policy base, const char *text);
/* Works like policy_overlay_text(), starting from the default options. */
struct policy policy_from_text(struct mem *mem, const char *text);

/* Runs the check, and prints its warnings and its refusal. Returns false after a refusal. */
MUST_USE bool tool_admit_move(struct mem *mem, const struct move *move);
/* Prints the warnings for a mirror of a keyspace, given the policy texts of both sides. */
void tool_warn_about_mirror(struct mem *mem, const char *keyspace, const char *source,
                            const char *target);
