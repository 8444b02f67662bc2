/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the shared settings in the servers' INFO replies. See setting_status.h. */
#include "cli/status/setting_status.h"

#include <stdlib.h>

#include "admin/health/setting_difference.h"
#include "host/os/memory.h"

/* Returns an array with one entry for each server. The caller frees the array. */
static struct server_settings *collect_settings(const struct cluster_snapshot *snap)
{
    struct server_settings *all = calloc(snap->n_servers + 1, sizeof *all);

    check(all != NULL);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        all[i] = (struct server_settings){snap->servers[i].name,
                                          server_info_text(&snap->servers[i], "shared_settings")};
    return all;
}

void differing_settings_print(FILE *out, const struct cluster_snapshot *snap)
{
    struct server_settings *all = collect_settings(snap);
    struct mem mem = memory_new_allocator(0);
    struct buf text = buf_new(&mem);
    bool is_first = true;

    for (const struct setting *setting = settings; setting < settings + SETTINGS; setting++) {
        if (!setting_describe_difference(setting, all, snap->n_servers, &text)) continue;
        if (is_first) fputs("\n  These settings should be equal on all servers:\n", out);
        is_first = false;
        buf_put_u8(&text, 0);
        fputs("    ", out);
        print_wrapped(out, terminal_width(), 6, (const char *)text.at);
        fputc('\n', out);
    }
    buf_free(&text);
    free(all);
}

void differing_settings_add_json(struct buf *doc, const struct cluster_snapshot *snap)
{
    struct server_settings *all = collect_settings(snap);

    setting_differences_put_json(all, snap->n_servers, doc);
    free(all);
}
