/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the memory of client buffers. See client_memory.h. */
#include "route/client_memory.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "route/route.h"

/* Tracks a reference-counted buffer (block) that pending replies share, so that it is counted
 * once. */
struct block_use {
    uint64_t bytes; /* The block's size, as added to the total. */
    uint32_t n_replies;
};

void client_memory_configure(struct server *s, uint32_t n_clients)
{
    struct client_memory *m = &s->route->memory;
    const uint64_t setting = s->config.limits.client_memory;

    m->limit_bytes = (setting & SERVER_PERCENT) == 0
                         ? setting
                         : s->mem->limit * (setting & ~SERVER_PERCENT) / 100;
    if (m->limit_bytes == 0) m->limit_bytes = SERVER_BYTES_MAX;
    m->share_bytes = m->limit_bytes / 8 / (n_clients + 1);
    if (m->share_bytes < CLIENT_SHARE_MIN) m->share_bytes = CLIENT_SHARE_MIN;
    if (m->share_bytes > CLIENT_SHARE_MAX) m->share_bytes = CLIENT_SHARE_MAX;
}

/* ---- admission ---- */

/* Returns the usage (client_memory.h) that would result if one client's output grew by
 * `extra_bytes` to a total of `client_bytes`. */
static uint64_t usage_with_extra_output(const struct client_memory *m, uint64_t extra_bytes,
                                        uint64_t client_bytes)
{
    const uint64_t output = m->total_bytes - m->input_bytes + extra_bytes;
    const uint64_t largest = m->largest_client != NULL ? client_output_bytes(m->largest_client) : 0;
    const uint64_t exempt = max_u64(client_bytes, largest);

    return (output > exempt ? output - exempt : 0) + min_u64(m->input_bytes, m->limit_bytes / 4);
}

uint64_t client_memory_usage(const struct client_memory *m)
{
    return usage_with_extra_output(m, 0, 0);
}

void client_memory_retry_when_freed(struct client_memory *m, uint64_t bytes)
{
    const uint64_t below = m->total_bytes > bytes ? m->total_bytes - bytes + 1 : 1;

    if (below > m->retry_below_bytes) m->retry_below_bytes = below;
}

bool client_memory_reply_fits(struct server *s, const struct client_ctx *c,
                              const struct pending_reply *a, struct instant since, uint64_t bytes)
{
    struct client_memory *m = &s->route->memory;
    const uint64_t client_bytes = client_output_bytes(c) + bytes;

    if (client_bytes <= m->share_bytes || IS_MUTANT(s->config.mutant, reply_ignores_limit))
        return true;
    const bool is_next = a == c->first_reply;
    const bool has_waited_timeout = s->now.ns >= since.ns + server_request_timeout_ns(s);
    /* After a full timeout, allow the client's next reply even above the limit. The client's later
     * replies cannot be sent before this one, so their memory would otherwise never be released. */
    if (is_next && has_waited_timeout && c->pending_reply_bytes > m->share_bytes) return true;

    const bool is_only = is_next && a != NULL && a->next == NULL && !c->has_input;
    const uint64_t usage_max = m->limit_bytes / 8 *
                               (is_only                         ? 7
                                : is_next && has_waited_timeout ? 5
                                                                : 4);
    const uint64_t usage = usage_with_extra_output(m, bytes, client_bytes);
    if (usage <= usage_max) return true;
    m->has_refused_reply = true;
    client_memory_retry_when_freed(m, usage - usage_max);
    return false;
}

void client_memory_update_largest(struct client_memory *m, struct client_ctx *c)
{
    if (m->largest_client == NULL ||
        client_output_bytes(c) > client_output_bytes(m->largest_client))
        m->largest_client = c;
}

/* ---- counting pending replies ---- */

static uint64_t block_hash_key(const struct block *block)
{
    return (uint64_t)(uintptr_t)block;
}

uint64_t client_memory_external_bytes(const struct client_memory *m,
                                      const struct external_section *external)
{
    return external->block == NULL || hmap_find(&m->blocks, block_hash_key(external->block)) != NULL
               ? 0
               : external->len;
}

static void charge_block(struct server *s, const struct external_section *external)
{
    struct client_memory *m = &s->route->memory;
    struct block_use *use = hmap_find(&m->blocks, block_hash_key(external->block));

    if (use == NULL) {
        const uint64_t cap = external->block->bytes.cap;
        use = mem_alloc_zeroed(s->mem, sizeof *use);
        use->bytes = cap > external->len ? cap : external->len;
        hmap_put(&m->blocks, block_hash_key(external->block), use);
        m->total_bytes += use->bytes;
    }
    use->n_replies++;
}

static void release_block(struct server *s, const struct block *block)
{
    struct client_memory *m = &s->route->memory;
    struct block_use *use = hmap_find(&m->blocks, block_hash_key(block));

    if (--use->n_replies > 0) return;
    m->total_bytes -= use->bytes;
    hmap_remove(&m->blocks, block_hash_key(block));
    mem_free(s->mem, use, sizeof *use);
}

void client_memory_charge_reply(struct server *s, struct pending_reply *a)
{
    struct client_memory *m = &s->route->memory;

    m->total_bytes -= a->charged_bytes;
    a->charged_bytes = sizeof *a + a->bytes.cap;
    m->total_bytes += a->charged_bytes;
    if (UNLIKELY(a->charged_block != a->external.block)) {
        if (a->charged_block != NULL) release_block(s, a->charged_block);
        if (a->external.block != NULL) charge_block(s, &a->external);
        a->charged_block = a->external.block;
    }
    if (UNLIKELY(a->client_ctx->pending_reply_bytes > CLIENT_SHARE_MIN) &&
        !a->client_ctx->is_disconnected)
        client_memory_update_largest(m, a->client_ctx);
}

void client_memory_release_reply(struct server *s, struct pending_reply *a)
{
    s->route->memory.total_bytes -= a->charged_bytes;
    if (UNLIKELY(a->charged_block != NULL)) release_block(s, a->charged_block);
    a->charged_bytes = 0;
    a->charged_block = NULL;
}
