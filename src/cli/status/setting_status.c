/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the shared settings in the servers' INFO replies. See setting_status.h. */
#include "cli/status/setting_status.h"

#include "admin/health/setting_difference.h"
#include "host/os/memory.h"

void differing_settings_print(FILE *out, const struct cluster_snapshot *snap)
{
    struct mem mem = memory_new_allocator(0);
    struct buf text = buf_new(&mem);
    bool is_first = true;

    for (const struct setting *setting = settings; setting < settings + SETTINGS; setting++) {
        if (!setting_describe_difference(setting, snap->diagnosis.servers,
                                         snap->diagnosis.n_servers, &text))
            continue;
        if (is_first) fputs("\n  These settings should be equal on all servers:\n", out);
        is_first = false;
        buf_put_u8(&text, 0);
        fputs("    ", out);
        print_wrapped(out, terminal_width(), 6, (const char *)text.at);
        fputc('\n', out);
    }
    buf_free(&text);
}
