/* SPDX-License-Identifier: Apache-2.0 */
/* Converts policy texts for the admission check, and prints its result. See tool_admission.h. */
#include "libclient/tool_admission.h"

#include <string.h>

#include "libclient/manifest.h"
#include "libclient/report.h"
#include "meta/option/option.h"
#include "meta/region_option.h"

struct policy policy_overlay_text(struct mem *mem, struct policy base, const char *text)
{
    static const enum policy_option_id ids[] = {OPTION_MODE, OPTION_MAXMEMORY, OPTION_EVICT};
    const struct bytes regions = manifest_policy_option(text, "REGIONS");
    struct buf unused = buf_new(mem);

    /* A value that this version does not know is left to the server. */
    for (size_t i = 0; i < sizeof ids / sizeof *ids; i++) {
        const struct bytes value = manifest_policy_option(text, policy_options[ids[i]].name);
        struct policy parsed = base;
        if (value.len > 0 && policy_option_parse(&parsed, ids[i], value, &unused)) base = parsed;
    }
    /* MODE multi allows the most replicas. */
    struct policy placed = policy_default(MODE_MULTI);
    if (regions.len > 0 && regions_parse(&placed, regions, &unused)) {
        base.n_regions = placed.n_regions;
        memcpy(base.regions, placed.regions, sizeof base.regions);
    }
    buf_free(&unused);
    return base;
}

struct policy policy_from_text(struct mem *mem, const char *text)
{
    return policy_overlay_text(mem, policy_default(MODE_RAFT), text);
}

bool tool_admit_move(struct mem *mem, const struct move *move)
{
    struct admission a = admission_new(mem);
    const bool is_admitted = admission_check(move, &a);

    for (size_t at = 0, end = 0; end < a.warnings.len; end++) {
        if (a.warnings.at[end] != '\n') continue;
        print_warning("%.*s", (int)(end - at), (const char *)a.warnings.at + at);
        at = end + 1;
    }
    if (!is_admitted) print_problem("%.*s", (int)a.refusal.len, (const char *)a.refusal.at);
    admission_free(&a);
    return is_admitted;
}

void tool_warn_about_mirror(struct mem *mem, const char *keyspace, const char *source,
                            const char *target)
{
    const struct policy from = policy_from_text(mem, source), to = policy_from_text(mem, target);
    const struct move move = {.kind = MOVE_MIRROR, .keyspace = keyspace, .from = &from, .to = &to};
    const bool is_admitted = tool_admit_move(mem, &move);

    check(is_admitted);
}
