/* SPDX-License-Identifier: Apache-2.0 */
/* Converts policy texts for the admission check, and prints its result. See tool_admission.h. */
#include "libclient/tool_admission.h"

#include <string.h>

#include "libclient/manifest.h"
#include "libclient/reply_text.h"
#include "libclient/report.h"
#include "meta/option.h"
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

void tool_print_admission_warnings(const struct admission *a)
{
    for (struct bytes rest = buf_bytes(&a->warnings), line; bytes_pop_until(&rest, '\n', &line);)
        print_warning("%.*s", BYTES_ARGS(line));
}

bool tool_admit_move(struct mem *mem, const struct move *move)
{
    struct admission a = admission_new(mem);
    const bool is_admitted = admission_check(move, &a);

    tool_print_admission_warnings(&a);
    if (!is_admitted) print_problem("%.*s", BYTES_ARGS(a.refusal));
    admission_free(&a);
    return is_admitted;
}

/* Appends the region of a server, which may be empty. Returns false if the region is unknown. */
static bool fetch_server_region(const struct cli_target *server, struct buf *out)
{
    struct cluster_link l;
    const struct resp_value *info = link_open_at_least_one(&l, server, CALL_TIMEOUT_MS)
                                        ? link_call_checked(&l, COMMAND_WORDS("INFO", "server"))
                                        : NULL;
    struct bytes region;
    const bool is_found = info_find(value_text(info), "server_region", &region);

    buf_put(out, region.at, region.len);
    link_close(&l);
    return is_found;
}

bool tool_admit_file(struct mem *mem, enum move_kind kind, const struct file_region *region,
                     const char *keyspace, const char *policy)
{
    const struct policy from = policy_from_text(mem, policy);
    struct move move = {.kind = kind,
                        .keyspace = keyspace,
                        .from = &from,
                        .ignores_regions = region->ignores_regions};
    struct buf assumed = buf_new(mem);

    if (region->name != NULL) {
        move.region = bytes_of_str(region->name);
        move.region_source = REGION_KNOWN;
    } else if (from.n_regions > 0 && !region->ignores_regions && region->server != NULL &&
               fetch_server_region(region->server, &assumed)) {
        move.region = buf_bytes(&assumed);
        move.region_source = REGION_ASSUMED;
    }
    const bool is_admitted = tool_admit_move(mem, &move);
    buf_free(&assumed);
    return is_admitted;
}

bool tool_is_in_regions(struct mem *mem, const struct file_region *region, const char *policy)
{
    const struct policy p = policy_from_text(mem, policy);
    struct buf name = buf_new(mem);
    bool is_inside = p.n_regions == 0 || region->ignores_regions;

    if (region->name != NULL)
        buf_putf(&name, "%s", region->name);
    else if (!is_inside && region->server != NULL)
        (void)fetch_server_region(region->server, &name);
    for (uint32_t i = 0; i < p.n_regions; i++)
        is_inside |= bytes_equal_str(buf_bytes(&name), p.regions[i].name);
    buf_free(&name);
    return is_inside;
}

bool tool_admit_manifest(enum move_kind kind, const struct file_region *region,
                         const struct manifest *m)
{
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        if (!tool_admit_file(m->mem, kind, region, m->keyspaces[i].name, m->keyspaces[i].policy))
            return false;
    return true;
}
