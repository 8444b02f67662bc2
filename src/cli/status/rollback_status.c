/* SPDX-License-Identifier: Apache-2.0 */
/* Puts lost writes into the headline. See rollback_status.h. */
#include "cli/status/rollback_status.h"

#include <stdio.h>
#include <string.h>

#include "admin/health/name_list.h"
#include "host/os/memory.h"

static bool lists_shard(struct bytes list, int64_t shard)
{
    char text[4096], item[32];

    snprintf(text, sizeof text, ",%.*s,", (int)list.len, (const char *)list.at);
    snprintf(item, sizeof item, ",%lld,", (long long)shard);
    return strstr(text, item) != NULL;
}

/* Adds the keyspaces of the comma-separated `shards` to `names`, each once. */
static void add_keyspaces(const struct cluster_snapshot *snap, struct bytes shards,
                          struct name_list *names)
{
    const struct resp_value *rows = snap->shards.reply;
    struct bytes previous = {0};

    for (const struct resp_value *row = rows + 1; row != rows + rows->span; row += row->span) {
        const struct bytes name = row_get_text(row, "keyspace");
        bool is_new = !bytes_equal(name, previous);
        for (uint32_t i = 0; i < names->n && i < NAME_LIST_SHOWN; i++)
            is_new = is_new && !bytes_equal(names->shown[i], name);
        if (!is_new || !lists_shard(shards, row_get_integer(row, "shard"))) continue;
        name_list_add(names, name);
        previous = name;
    }
}

/* Makes `text` the headline. Another problem stays in the headline, and keeps its advice. */
static void replace_headline(struct cluster_snapshot *snap, struct buf *text, const char *help)
{
    if (snap->summary_style != STYLE_PLAIN) {
        buf_putf(text, "; also, %s", snap->headline);
    } else {
        snap->summary_style = STYLE_WARNING;
        snap->help[0] = 0;
    }
    if (snap->help[0] == 0 || strstr(snap->help, "no action is required") != NULL) {
        snprintf(snap->help, sizeof snap->help, "%s", help);
        snap->command.len = 0;
    }
    snprintf(snap->headline, sizeof snap->headline, "%.*s", (int)text->len, (const char *)text->at);
    buf_free(text);
}

void rollback_status_report_unreadable(struct cluster_snapshot *snap)
{
    struct name_list servers = {.n = 0}, keyspaces = {.n = 0};
    struct mem mem = memory_new_allocator(0);
    struct buf text = buf_new(&mem);

    for (const struct snapshot_server *s = snap->servers; s < snap->servers + snap->n_servers;
         s++) {
        const struct bytes shards = server_info_text(s, "rollback_unreadable_shards");
        if (shards.len == 0) continue;
        name_list_add(&servers, s->name);
        add_keyspaces(snap, shards, &keyspaces);
    }
    if (servers.n == 0) return;
    if (keyspaces.n == 0) name_list_add(&keyspaces, BYTES_OF("a former shard"));
    buf_putf(&text, "acknowledged writes to ");
    name_list_append(&keyspaces, &text);
    buf_putf(&text, " may be lost: check the data, then empty rollback/ on ");
    name_list_append(&servers, &text);
    replace_headline(snap, &text,
                     "the keys of the corrupt log records are unknown, so resend the recent writes "
                     "or restore a backup; see docs/operations/runbook.md");
    if (snap->code == STATUS_HEALTHY) snap->code = STATUS_AT_RISK;
}

void rollback_status_report_discarded(struct cluster_snapshot *snap)
{
    struct name_list servers = {.n = 0};
    struct mem mem = memory_new_allocator(0);
    struct buf text = buf_new(&mem);

    for (uint32_t i = 0; i < snap->n_servers; i++)
        if (server_info_number(&snap->servers[i], "rollback_files") > 0)
            name_list_add(&servers, snap->servers[i].name);
    if (servers.n == 0 || snap->summary_style != STYLE_PLAIN) return;
    buf_putf(&text, "discarded writes are in rollback/ on ");
    name_list_append(&servers, &text);
    replace_headline(snap, &text,
                     "resend the writes that you still need, then delete the files; see "
                     "docs/operations/runbook.md");
}
