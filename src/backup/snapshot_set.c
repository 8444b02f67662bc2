/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the BACKUP HOLD and BACKUP FIX rounds that snapshot_set.h describes. */
#include "backup/snapshot_set.h"
#include "base/text.h"

#include <stdio.h>
#include <string.h>

enum {
    /* Timeout for connecting to one server. The timeout is short, so that a dead server
     * delays the backup little. */
    CONNECT_TIMEOUT_MS = 3000,
    /* Interval between keep-alives to the servers whose snapshots are still waiting to be
     * downloaded. A server discards a snapshot that is unused for one minute. */
    KEEP_ALIVE_INTERVAL_MS = 10000,
};

static void encode_backup_hold(struct buf *out, struct manifest_shard *const *shards, uint32_t n)
{
    char number[16];

    buf_putf(out, "*%u\r\n$6\r\nBACKUP\r\n$4\r\nHOLD\r\n", n + 2);
    for (uint32_t i = 0; i < n; i++) {
        const int len = snprintf(number, sizeof number, "%u", shards[i]->shard);
        buf_putf(out, "$%d\r\n%s\r\n", len, number);
    }
}

/* Records that the server on connection number `link` leads each shard that its reply to
 * BACKUP HOLD lists. */
static void record_shard_leaders(struct snapshot_set *h, uint32_t link,
                                 const struct resp_value *reply,
                                 struct manifest_shard *const *shards)
{
    for (uint32_t k = 0; reply->kind == VALUE_ARRAY && k < reply->n; k++)
        for (uint32_t i = 0; i < h->n_shards; i++)
            if (value_array_at(reply, k)->integer == shards[i]->shard) h->link_of_shard[i] = link;
}

static void set_missing_leader_error(struct snapshot_set *h, uint32_t shard)
{
    snprintf(h->error, sizeof h->error, "shard %u has no leader, or another backup holds it",
             shard);
    /* If a server denied access, report that error instead, because that server may be the
     * leader. */
    for (uint32_t i = 0; i < h->n_links; i++)
        if (h->links[i].is_denied) snprintf(h->error, sizeof h->error, "%s", h->links[i].error);
}

static enum snapshot_set_result run_backup_hold_round(struct snapshot_set *h,
                                                      struct manifest_shard *const *shards)
{
    struct buf command = buf_new(h->mem);
    enum snapshot_set_result result = SNAPSHOT_SET_CREATED;

    encode_backup_hold(&command, shards, h->n_shards);
    for (uint32_t i = 0; i < h->n_links; i++)
        (void)link_send(&h->links[i], buf_bytes(&command));
    buf_free(&command);
    for (uint32_t i = 0; i < h->n_links; i++) {
        const struct resp_value *reply = link_receive(&h->links[i]);

        if (reply == NULL) continue;
        if (reply->kind != VALUE_ERROR) {
            record_shard_leaders(h, i, reply, shards);
            continue;
        }
        copy_to_str(h->error, sizeof h->error, reply->text);
        if (strstr(h->error, "unknown subcommand") != NULL) return SNAPSHOT_SET_UNSUPPORTED;
        result = SNAPSHOT_SET_FAILED;
    }
    for (uint32_t i = 0; i < h->n_shards && result == SNAPSHOT_SET_CREATED; i++) {
        if (h->link_of_shard[i] != UINT32_MAX) continue;
        set_missing_leader_error(h, shards[i]->shard);
        result = SNAPSHOT_SET_FAILED;
    }
    return result;
}

static bool server_leads_any_shard(const struct snapshot_set *h, uint32_t link)
{
    for (uint32_t i = 0; i < h->n_shards; i++)
        if (h->link_of_shard[i] == link) return true;
    return false;
}

static enum snapshot_set_result run_backup_fix_round(struct snapshot_set *h)
{
    static const char text[] = "*2\r\n$6\r\nBACKUP\r\n$3\r\nFIX\r\n";
    enum snapshot_set_result result = SNAPSHOT_SET_CREATED;

    for (uint32_t i = 0; i < h->n_links; i++)
        if (!server_leads_any_shard(h, i))
            link_close(&h->links[i]);
        else
            (void)link_send(&h->links[i], BYTES_OF(text));
    for (uint32_t i = 0; i < h->n_links; i++) {
        if (!server_leads_any_shard(h, i)) continue;
        const struct resp_value *reply = link_receive(&h->links[i]);
        if (reply != NULL && reply->kind != VALUE_ERROR) continue;
        copy_to_str(h->error, sizeof h->error,
                    reply != NULL ? reply->text : bytes_of_str(h->links[i].error));
        result = SNAPSHOT_SET_FAILED;
    }
    return result;
}

enum snapshot_set_result snapshot_set_create(struct snapshot_set *h, struct mem *mem,
                                             const struct cluster_link *cluster_link,
                                             struct manifest_shard *const *shards, uint32_t n)
{
    *h = (struct snapshot_set){.mem = mem, .n_links = cluster_link->n_servers, .n_shards = n};
    h->links = mem_alloc(mem, h->n_links * sizeof *h->links);
    h->link_of_shard = mem_alloc(mem, n * sizeof *h->link_of_shard);
    memset(h->link_of_shard, 0xff, n * sizeof *h->link_of_shard);
    for (uint32_t i = 0; i < h->n_links; i++) {
        h->links[i] = *cluster_link;
        h->links[i].is_open = false;
        h->links[i].timeout_ms = CONNECT_TIMEOUT_MS;
        if (link_connect_by_index(&h->links[i], i))
            h->links[i].client.timeout_ms = cluster_link->timeout_ms;
    }
    h->keep_alive_sent_ms = clock_ms();
    const enum snapshot_set_result result = run_backup_hold_round(h, shards);
    return result == SNAPSHOT_SET_CREATED ? run_backup_fix_round(h) : result;
}

void snapshot_set_keep_alive(struct snapshot_set *h, const struct cluster_link *download_link)
{
    if (clock_ms() - h->keep_alive_sent_ms < KEEP_ALIVE_INTERVAL_MS) return;
    h->keep_alive_sent_ms = clock_ms();
    for (uint32_t i = 0; i < h->n_links; i++)
        /* Errors of the keep-alive are ignored, because the later BACKUP BEGIN detects a
         * lost server. */
        if (&h->links[i] != download_link && h->links[i].is_open)
            (void)link_call(&h->links[i], COMMAND_WORDS("BACKUP", "FIX"));
}

struct cluster_link *snapshot_set_shard_link(struct snapshot_set *h, uint32_t i)
{
    return &h->links[h->link_of_shard[i]];
}

void snapshot_set_free(struct snapshot_set *h)
{
    for (uint32_t i = 0; i < h->n_links; i++)
        link_close(&h->links[i]);
    mem_free(h->mem, h->links, h->n_links * sizeof *h->links);
    mem_free(h->mem, h->link_of_shard, h->n_shards * sizeof *h->link_of_shard);
    *h = (struct snapshot_set){0};
}
