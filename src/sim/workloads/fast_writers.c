/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for the write throttle. The clients write faster than slow disks
 * can store the data, while every server has little memory (plan.memory_bytes) and free
 * disk space. Each client sends a batch of SET, MSET, MULTI or scripts, and then waits for
 * the replies.
 *
 *    FW1  No client gets FULL or loses its connection.
 *    FW2  No server uses more than MEMORY_TIMES times its limit. The margin is wide,
 *         because the fixed buffers are large compared with the simulated limit. */
#include <stdio.h>

#include "sim/workloads/workload.h"

enum {
    VALUE_BYTES_MAX = 400 << 10,
    BATCH_BYTES = 400 << 10,
    BATCH_COMMANDS_MAX = 16,
    BATCHES = 6, /* Batches of each client while faults occur. */
    MEMORY_TIMES = 2,
};

struct writer {
    struct buf out; /* The unsent part of the batch. */
    uint32_t batches, keys, replies_left;
};

static void put_word(struct buf *out, const char *word)
{
    buf_putf(out, "$%zu\r\n%s\r\n", strlen(word), word);
}

static void put_key_value(struct workload_client *m, struct writer *w, size_t len)
{
    char key[48];

    snprintf(key, sizeof key, "own:{%u.%u}%u", m->number, w->batches, w->keys++);
    put_word(&w->out, key);
    buf_putf(&w->out, "$%zu\r\n", len);
    memset(buf_extend(&w->out, len), 'v', len);
    buf_putf(&w->out, "\r\n");
}

static void put_write(struct workload_client *m, struct writer *w, size_t len)
{
    const uint64_t kind = prng_below(&m->prng, 3);

    if (kind == 0) {
        buf_putf(&w->out, "*5\r\n");
        put_word(&w->out, "EVAL");
        put_word(&w->out, "return redis.pcall('SET', KEYS[1], ARGV[1])");
        put_word(&w->out, "1");
    } else if (kind == 1) {
        buf_putf(&w->out, "*5\r\n");
        put_word(&w->out, "MSET");
        put_key_value(m, w, len / 8);
    } else {
        buf_putf(&w->out, "*3\r\n");
        put_word(&w->out, "SET");
    }
    put_key_value(m, w, len);
}

static void batch_begin(struct workload_client *m, struct writer *w)
{
    const size_t len = VALUE_BYTES_MAX >> prng_below(&m->prng, 7);
    const bool in_multi = prng_chance(&m->prng, 250);

    w->batches++;
    if (in_multi) buf_putf(&w->out, "MULTI\r\n");
    for (; w->out.len < BATCH_BYTES && w->replies_left < BATCH_COMMANDS_MAX; w->replies_left++)
        put_write(m, w, len);
    if (in_multi) buf_putf(&w->out, "EXEC\r\n");
    w->replies_left += in_multi ? 2 : 0;
    m->waits = m->sleeps = true;
}

static void check_servers(struct world *world)
{
    for (uint32_t i = 0; i < world->plan->machines; i++) {
        const struct process *p = world->machines[i].process;
        if (p == NULL) continue;
        world->report.marks[MARK_short_of_memory] += !mem_has_space(&p->mem, p->mem.limit / 4);
        if (p->mem.used > MEMORY_TIMES * p->mem.limit)
            world_fail(world, "s%u uses %zu bytes under a limit of %zu (FW2)", i + 1, p->mem.used,
                       p->mem.limit);
    }
}

static void ask(struct workload_client *m)
{
    struct writer *w = (struct writer *)m->run->state + m->number;
    struct world *world = m->run->world;

    check_servers(world);
    if (m->run->ends && !workload_waits(m->run)) m->run->done = true;
    if (!m->waits && !m->run->ends && w->batches < BATCHES) batch_begin(m, w);
    if (w->out.len == 0) return;
    buf_remove_prefix(&w->out, net_send(&world->net, m->caller.stream, 0, buf_bytes(&w->out)));
}

static bool mentions_full(struct bytes reply)
{
    for (size_t at = 0; at < reply.len; at++)
        if (reply_begins((struct bytes){reply.at + at, reply.len - at}, "-FULL")) return true;
    return false;
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct writer *w = (struct writer *)m->run->state + m->number;

    if (fate == FATE_OPEN && reply.len == 0)
        world_fail(m->run->world, "client %u lost its connection (FW1)", m->number);
    if (mentions_full(reply))
        world_fail(m->run->world, "client %u got FULL although the disks have space (FW1)",
                   m->number);
    m->waits = m->sleeps = --w->replies_left > 0;
}

static void begin(struct workload_run *run)
{
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        ((struct writer *)run->state)[i].out = buf_new(&run->world->mem);
}

const struct workload workload_fast_writers = {
    .state_bytes = WORKLOAD_CLIENTS * sizeof(struct writer),
    .begin = begin,
    .ask = ask,
    .told = told,
    .open_loop = true,
    .stuck = "a write still waits for memory although all faults have ended",
};
