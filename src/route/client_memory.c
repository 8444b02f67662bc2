/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the memory of client buffers. See client_memory.h. */
#include "route/client_memory.h"

#include "route/route.h"

/* The use of one block by pending replies. */
struct block_use {
    uint64_t bytes; /* The size with which the block is counted. */
    uint32_t replies;
};

void client_memory_configure(struct server *s, uint32_t n_clients)
{
    struct client_memory *m = &s->route->memory;
    const uint64_t setting = s->config.limits.client_memory;

    m->limit = (setting & SERVER_PERCENT) == 0 ? setting
                                               : s->mem->limit * (setting & ~SERVER_PERCENT) / 100;
    if (m->limit == 0) m->limit = SERVER_BYTES_MAX;
    m->share = m->limit / 8 / (n_clients + 1);
    if (m->share < CLIENT_SHARE_MIN) m->share = CLIENT_SHARE_MIN;
    if (m->share > CLIENT_SHARE_MAX) m->share = CLIENT_SHARE_MAX;
}

/* ---- admission ---- */

/* Returns what the usage would be with `more` bytes of output for a client that would
 * then have `own` bytes of output. */
static uint64_t usage_with(const struct client_memory *m, uint64_t more, uint64_t own)
{
    const uint64_t output = m->bytes - m->input + more;
    const uint64_t largest = m->largest != NULL ? client_output_bytes(m->largest) : 0;
    const uint64_t exempt = own > largest ? own : largest;

    return (output > exempt ? output - exempt : 0) +
           (m->input < m->limit / 4 ? m->input : m->limit / 4);
}

uint64_t client_memory_usage(const struct client_memory *m)
{
    return usage_with(m, 0, 0);
}

void client_memory_await(struct client_memory *m, uint64_t bytes)
{
    const uint64_t below = m->bytes > bytes ? m->bytes - bytes + 1 : 1;

    if (below > m->retry_below) m->retry_below = below;
}

bool client_memory_admits(struct server *s, const struct client_ctx *c,
                          const struct pending_reply *a, struct instant since, uint64_t bytes)
{
    struct client_memory *m = &s->route->memory;
    const uint64_t own = client_output_bytes(c) + bytes;

    if (own <= m->share || s->config.mutant == MUTANT_reply_ignores_limit) return true;
    const bool is_next = a == c->answers;
    const bool is_late = s->now.ns >= since.ns + server_request_timeout_ns(s);
    /* The client's later replies cannot be sent before this one. If they were to wait for
     * each other without end, their memory would never be released. */
    if (is_next && is_late && c->owed_bytes > m->share) return true;

    const bool is_only = is_next && a != NULL && a->next == NULL && !c->has_input;
    const uint64_t most = m->limit / 8 * (is_only ? 7 : is_next && is_late ? 5 : 4);
    const uint64_t usage = usage_with(m, bytes, own);
    if (usage <= most) return true;
    m->refused = true;
    client_memory_await(m, usage - most);
    return false;
}

void client_memory_rank(struct client_memory *m, struct client_ctx *c)
{
    if (m->largest == NULL || client_output_bytes(c) > client_output_bytes(m->largest))
        m->largest = c;
}

/* ---- counting pending replies ---- */

static uint64_t key_of(const struct block *block)
{
    return (uint64_t)(uintptr_t)block;
}

uint64_t client_memory_far_bytes(const struct client_memory *m, const struct external_section *far)
{
    return far->block == NULL || hmap_find(&m->blocks, key_of(far->block)) != NULL ? 0 : far->len;
}

static void block_charge(struct server *s, const struct external_section *far)
{
    struct client_memory *m = &s->route->memory;
    struct block_use *use = hmap_find(&m->blocks, key_of(far->block));

    if (use == NULL) {
        const uint64_t cap = far->block->bytes.cap;
        use = mem_alloc_zeroed(s->mem, sizeof *use);
        use->bytes = cap > far->len ? cap : far->len;
        hmap_put(&m->blocks, key_of(far->block), use);
        m->bytes += use->bytes;
    }
    use->replies++;
}

static void block_release(struct server *s, const struct block *block)
{
    struct client_memory *m = &s->route->memory;
    struct block_use *use = hmap_find(&m->blocks, key_of(block));

    if (--use->replies > 0) return;
    m->bytes -= use->bytes;
    hmap_remove(&m->blocks, key_of(block));
    mem_free(s->mem, use, sizeof *use);
}

void client_memory_charge(struct server *s, struct pending_reply *a)
{
    struct client_memory *m = &s->route->memory;

    m->bytes -= a->charged_bytes;
    a->charged_bytes = sizeof *a + a->bytes.cap;
    m->bytes += a->charged_bytes;
    if (UNLIKELY(a->charged_block != a->far.block)) {
        if (a->charged_block != NULL) block_release(s, a->charged_block);
        if (a->far.block != NULL) block_charge(s, &a->far);
        a->charged_block = a->far.block;
    }
    if (UNLIKELY(a->client_ctx->owed_bytes > CLIENT_SHARE_MIN) && !a->client_ctx->gone)
        client_memory_rank(m, a->client_ctx);
}

void client_memory_release(struct server *s, struct pending_reply *a)
{
    s->route->memory.bytes -= a->charged_bytes;
    if (UNLIKELY(a->charged_block != NULL)) block_release(s, a->charged_block);
    a->charged_bytes = 0;
    a->charged_block = NULL;
}
