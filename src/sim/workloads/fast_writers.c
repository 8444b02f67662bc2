/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for the write throttle. The clients write faster than slow disks
 * can store the data, while every server has little memory (plan.memory_bytes) and free
 * disk space. Each client sends a batch of SET, MSET, MULTI or scripts, and then waits for
 * the replies.
 *
 *    FW1  No client gets FULL or loses its connection.
 *    FW2  No server uses more than MEMORY_FACTOR_MAX times its limit. The margin is wide,
 *         because the fixed buffers are large compared with the simulated limit. */
#include <stdio.h>

#include "sim/workloads/workload.h"

enum {
    VALUE_BYTES_MAX = 400 << 10,
    BATCH_BYTES = 400 << 10,
    BATCH_COMMANDS_MAX = 16,
    BATCHES = 6, /* Batches per client during the faults. */
    MEMORY_FACTOR_MAX = 2,
};

struct fast_writer {
    struct buf out; /* The unsent part of the batch. */
    uint32_t n_batches, n_keys, replies_left;
};

static void put_bulk_string(struct buf *out, const char *word)
{
    buf_putf(out, "$%zu\r\n%s\r\n", strlen(word), word);
}

static void put_key_value(struct workload_client *client, struct fast_writer *w, size_t len)
{
    char key[48];

    snprintf(key, sizeof key, "own:{%u.%u}%u", client->index, w->n_batches, w->n_keys++);
    put_bulk_string(&w->out, key);
    buf_putf(&w->out, "$%zu\r\n", len);
    memset(buf_extend(&w->out, len), 'v', len);
    buf_putf(&w->out, "\r\n");
}

static void put_random_write(struct workload_client *client, struct fast_writer *w, size_t len)
{
    const uint64_t kind = prng_below(&client->prng, 3);

    if (kind == 0) {
        buf_putf(&w->out, "*5\r\n");
        put_bulk_string(&w->out, "EVAL");
        put_bulk_string(&w->out, "return redis.pcall('SET', KEYS[1], ARGV[1])");
        put_bulk_string(&w->out, "1");
    } else if (kind == 1) {
        buf_putf(&w->out, "*5\r\n");
        put_bulk_string(&w->out, "MSET");
        put_key_value(client, w, len / 8);
    } else {
        buf_putf(&w->out, "*3\r\n");
        put_bulk_string(&w->out, "SET");
    }
    put_key_value(client, w, len);
}

static void build_write_batch(struct workload_client *client, struct fast_writer *w)
{
    const size_t len = VALUE_BYTES_MAX >> prng_below(&client->prng, 7);
    const bool in_multi = prng_chance(&client->prng, 250);

    w->n_batches++;
    if (in_multi) buf_putf(&w->out, "MULTI\r\n");
    for (; w->out.len < BATCH_BYTES && w->replies_left < BATCH_COMMANDS_MAX; w->replies_left++)
        put_random_write(client, w, len);
    if (in_multi) buf_putf(&w->out, "EXEC\r\n");
    w->replies_left += in_multi ? 2 : 0;
    client->is_waiting = client->may_block = true;
}

static void check_memory_usage(struct world *world)
{
    for (uint32_t i = 0; i < world->plan->machines; i++) {
        const struct process *p = world->machines[i].process;
        if (p == NULL) continue;
        world->report.marks[MARK_memory_pressure] += !mem_has_space(&p->mem, p->mem.limit / 4);
        if (p->mem.used > MEMORY_FACTOR_MAX * p->mem.limit)
            world_fail(world, "s%u uses %zu bytes under a limit of %zu (FW2)", i + 1, p->mem.used,
                       p->mem.limit);
    }
}

static void send_next_request(struct workload_client *client)
{
    struct fast_writer *w = (struct fast_writer *)client->run->state + client->index;
    struct world *world = client->run->world;

    check_memory_usage(world);
    if (client->run->is_finishing && !workload_has_pending_requests(client->run))
        client->run->is_done = true;
    if (!client->is_waiting && !client->run->is_finishing && w->n_batches < BATCHES)
        build_write_batch(client, w);
    if (w->out.len == 0) return;
    buf_remove_prefix(&w->out, net_send(&world->net, client->conn.stream, 0, buf_bytes(&w->out)));
}

static bool contains_full_error(struct bytes reply)
{
    for (size_t at = 0; at < reply.len; at++)
        if (bytes_start_with((struct bytes){reply.at + at, reply.len - at}, "-FULL")) return true;
    return false;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct fast_writer *w = (struct fast_writer *)client->run->state + client->index;

    if (outcome == OUTCOME_UNKNOWN && reply.len == 0)
        world_fail(client->run->world, "client %u lost its connection (FW1)", client->index);
    if (contains_full_error(reply))
        world_fail(client->run->world, "client %u got FULL although the disks have space (FW1)",
                   client->index);
    client->is_waiting = client->may_block = --w->replies_left > 0;
}

static void init_workload(struct workload_run *run)
{
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        ((struct fast_writer *)run->state)[i].out = buf_new(&run->world->mem);
}

const struct workload workload_fast_writers = {
    .state_bytes = WORKLOAD_CLIENTS * sizeof(struct fast_writer),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .is_open_loop = true,
    .timeout_message = "a write still waits for memory although all faults have ended",
};
