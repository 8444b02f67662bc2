/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the BACKUP HOLD and BACKUP FIX rounds that holds.h describes. */
#include "cli/backup/holds.h"

#include <stdio.h>
#include <string.h>

enum {
    /* Timeout for connecting to one server. The timeout is short, so that a dead server
     * delays the backup little. */
    CONNECT_MS = 3000,
    /* Interval between keep-alives to the servers whose snapshots are still waiting to be
     * downloaded. A server discards a snapshot that is unused for one minute. */
    STAY_MS = 10000,
};

static void put_hold(struct buf *out, struct manifest_shard *const *shards, uint32_t n)
{
    char number[16];

    buf_putf(out, "*%u\r\n$6\r\nBACKUP\r\n$4\r\nHOLD\r\n", n + 2);
    for (uint32_t i = 0; i < n; i++) {
        const int len = snprintf(number, sizeof number, "%u", shards[i]->shard);
        buf_putf(out, "$%d\r\n%s\r\n", len, number);
    }
}

/* Sends a command, or closes the link and returns false if the server is unreachable. For
 * BACKUP HOLD that is not fatal, because other servers may now lead the shards. */
static bool send_to(struct holds *h, struct link *l, struct bytes command)
{
    if (l->open && client_send(&l->client, command)) return true;
    if (l->open) snprintf(h->error, sizeof h->error, "%s", l->client.error);
    link_close(l);
    return false;
}

static const struct value *receive_from(struct holds *h, struct link *l)
{
    const struct value *reply = NULL;

    if (l->open && client_receive(&l->client, &reply)) return reply;
    if (l->open) snprintf(h->error, sizeof h->error, "%s", l->client.error);
    link_close(l);
    return NULL;
}

static void note(struct holds *h, const struct value *reply)
{
    snprintf(h->error, sizeof h->error, "%.*s", (int)reply->text.len, (const char *)reply->text.at);
}

/* Records that the server on connection number `link` leads each shard that its reply to
 * BACKUP HOLD lists. */
static void take_names(struct holds *h, uint32_t link, const struct value *reply,
                       struct manifest_shard *const *shards)
{
    for (uint32_t k = 0; reply->kind == VALUE_ARRAY && k < reply->n; k++)
        for (uint32_t i = 0; i < h->n; i++)
            if (value_at(reply, k)->integer == shards[i]->shard) h->of[i] = link;
}

static void note_missing_leader(struct holds *h, uint32_t shard)
{
    snprintf(h->error, sizeof h->error, "shard %u has no leader, or another backup holds it",
             shard);
    /* The leader may be a server with which the connection failed. */
    for (uint32_t i = 0; i < h->n_links; i++)
        if (h->links[i].is_denied) snprintf(h->error, sizeof h->error, "%s", h->links[i].error);
}

static enum holds_result hold(struct holds *h, struct manifest_shard *const *shards)
{
    struct buf command = buf_new(h->mem);
    enum holds_result result = HOLDS_TAKEN;

    put_hold(&command, shards, h->n);
    for (uint32_t i = 0; i < h->n_links; i++)
        (void)send_to(h, &h->links[i], buf_bytes(&command));
    buf_free(&command);
    for (uint32_t i = 0; i < h->n_links; i++) {
        const struct value *reply = receive_from(h, &h->links[i]);
        if (reply == NULL) continue;
        if (reply->kind != VALUE_ERROR) {
            take_names(h, i, reply, shards);
            continue;
        }
        note(h, reply);
        if (strstr(h->error, "unknown subcommand") != NULL) return HOLDS_NEEDLESS;
        result = HOLDS_FAILED;
    }
    for (uint32_t i = 0; i < h->n && result == HOLDS_TAKEN; i++) {
        if (h->of[i] != UINT32_MAX) continue;
        note_missing_leader(h, shards[i]->shard);
        result = HOLDS_FAILED;
    }
    return result;
}

static bool leads_any(const struct holds *h, uint32_t link)
{
    for (uint32_t i = 0; i < h->n; i++)
        if (h->of[i] == link) return true;
    return false;
}

static enum holds_result fix(struct holds *h)
{
    static const char text[] = "*2\r\n$6\r\nBACKUP\r\n$3\r\nFIX\r\n";
    enum holds_result result = HOLDS_TAKEN;

    for (uint32_t i = 0; i < h->n_links; i++)
        if (!leads_any(h, i))
            link_close(&h->links[i]);
        else if (!send_to(h, &h->links[i], BYTES_OF(text)))
            result = HOLDS_FAILED;
    for (uint32_t i = 0; i < h->n_links; i++) {
        if (!h->links[i].open) continue;
        const struct value *reply = receive_from(h, &h->links[i]);
        if (reply != NULL && reply->kind != VALUE_ERROR) continue;
        if (reply != NULL) note(h, reply);
        result = HOLDS_FAILED;
    }
    return result;
}

enum holds_result holds_take(struct holds *h, struct mem *mem, const struct link *known,
                             struct manifest_shard *const *shards, uint32_t n)
{
    *h = (struct holds){.mem = mem, .n_links = known->n_servers, .n = n};
    h->links = mem_alloc(mem, h->n_links * sizeof *h->links);
    h->of = mem_alloc(mem, n * sizeof *h->of);
    memset(h->of, 0xff, n * sizeof *h->of);
    for (uint32_t i = 0; i < h->n_links; i++) {
        h->links[i] = *known;
        h->links[i].open = false;
        h->links[i].timeout_ms = CONNECT_MS;
        if (link_to(&h->links[i], i))
            h->links[i].client.timeout_ms = known->timeout_ms;
        else
            snprintf(h->error, sizeof h->error, "%s", h->links[i].error);
    }
    h->told_ms = clock_ms();
    const enum holds_result result = hold(h, shards);
    return result == HOLDS_TAKEN ? fix(h) : result;
}

void holds_keep_alive(struct holds *h, const struct link *giving)
{
    static const char *const args[] = {"BACKUP", "FIX"};

    if (clock_ms() - h->told_ms < STAY_MS) return;
    h->told_ms = clock_ms();
    for (uint32_t i = 0; i < h->n_links; i++)
        /* Errors of the keep-alive are ignored, because the later BACKUP BEGIN detects a
         * lost server. */
        if (&h->links[i] != giving && h->links[i].open) (void)link_call(&h->links[i], 2, args);
}

struct link *holds_link(struct holds *h, uint32_t i)
{
    return &h->links[h->of[i]];
}

void holds_free(struct holds *h)
{
    for (uint32_t i = 0; i < h->n_links; i++)
        link_close(&h->links[i]);
    mem_free(h->mem, h->links, h->n_links * sizeof *h->links);
    mem_free(h->mem, h->of, h->n * sizeof *h->of);
    *h = (struct holds){0};
}
