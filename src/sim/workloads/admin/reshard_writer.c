/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client that reshard_writer.h describes. */
#include "sim/workloads/admin/reshard_writer.h"

#include <stdio.h>

#include "sim/checkers/reshard_check.h"
#include "sim/workloads/workload.h"

enum { STRINGS = 16, COLLECTIONS = 3, ELEMENTS = 40, PIPELINE_MAX = 3 };

struct reshard_writer {
    struct sim_conn conn;
    struct prng prng;
    struct buf out;
    uint32_t replies_left, serial;
    /* The key prefix of the command that is being built. */
    char prefix[META_NAME_MAX + 2];
};

/* The commands. In a template, S is a string key, K is a collection key of the row's type, N
 * is a small number, T is a TTL in milliseconds and V is a new value. Each of these letters
 * stands alone between spaces. Keys of the types 'a' and 'q' only grow, so that no later
 * command hides a change that was applied twice. */
static const struct {
    char type;
    const char *text;
} commands[] = {
    {0, "SET S V"},
    {0, "SET S V"},
    {0, "SET S V PX T"},
    {'a', "APPEND K N"},
    {'a', "APPEND K N"},
    {0, "APPEND S N"},
    {0, "DEL S"},
    {0, "PEXPIRE S T"},
    {0, "PERSIST S"},
    {0, "RENAME S S"},
    {0, "MSET S V S V"},
    {'c', "SETRANGE K T V"},
    {'h', "HSET K N V N V N V N V"},
    {'h', "HDEL K N N"},
    {'h', "HPEXPIRE K T FIELDS 1 N"},
    {'h', "RENAME K K"},
    {'l', "RPUSH K V V V V"},
    {'q', "RPUSH K N"},
    {'q', "LPUSH K N"},
    {'l', "LPOP K 3"},
    {'l', "LTRIM K 1 N"},
    {'l', "RENAME K K"},
    {'m', "SADD K N N V"},
    {'m', "PEXPIRE K T"},
    {'m', "COPY K K REPLACE"},
    {'z', "ZADD K N V N V N N"},
    {'z', "ZPOPMIN K 2"},
    {'z', "UNLINK K"},
    {'z', "RENAME K K"},
    {'x', "XADD K MAXLEN 20 * field V"},
    {'k', "LOCK ACQUIRE K T"},
};

const char *reshard_draw_keyspace(const struct world *w, struct prng *prng)
{
    const char *const *names = w->plan->reshard.keyspaces;
    uint32_t n = 1;

    while (n < PLAN_RESHARD_KEYSPACES_MAX && names[n] != NULL)
        n++;
    return names[prng_below(prng, n)];
}

static uint32_t random_below(struct reshard_writer *writer, uint32_t n)
{
    return (uint32_t)prng_below(&writer->prng, n);
}

/* Appends the argument that a letter of a template stands for. */
static void expand_placeholder(struct reshard_writer *writer, char placeholder, char type)
{
    if (placeholder == 'S')
        buf_putf(&writer->out, "%sf%u", writer->prefix, random_below(writer, STRINGS));
    if (placeholder == 'K')
        buf_putf(&writer->out, "%sf%c%u", writer->prefix, type, random_below(writer, COLLECTIONS));
    if (placeholder == 'N') buf_putf(&writer->out, "%u", random_below(writer, ELEMENTS));
    if (placeholder == 'T')
        buf_putf(&writer->out, "%u",
                 1 + random_below(writer, random_below(writer, 2) == 0 ? 300 : 20000));
    if (placeholder != 'V') return;
    /* A few values are too large for a page of a collection. */
    const uint32_t len = random_below(writer, 20) == 0 ? 1100 : random_below(writer, 200);
    buf_putf(&writer->out, "%0*u", (int)len, ++writer->serial);
}

static void put_random_command(struct reshard_writer *writer)
{
    const struct world *w = writer->conn.world;
    const char *keyspace = reshard_draw_keyspace(w, &writer->prng);
    const uint32_t row = random_below(writer, sizeof commands / sizeof *commands);
    /* A stream or a lock would prevent a change to a mode that cannot store it. */
    const bool changes_mode = w->plan->reshard.default_mode != NULL ||
                              strcmp(keyspace, "modes") == 0;
    const bool is_unsuitable = changes_mode && commands[row].type != 0 &&
                               strchr("xk", commands[row].type) != NULL;
    const char *text = is_unsuitable ? commands[0].text : commands[row].text;

    snprintf(writer->prefix, sizeof writer->prefix, "%s:", keyspace);
    /* The workload of "cache" must know the size of that keyspace. */
    if (strcmp(keyspace, "default") == 0 || strcmp(keyspace, "cache") == 0) writer->prefix[0] = 0;
    if (commands[row].type == 0 && random_below(writer, 8) == 0) {
        buf_putf(&writer->out, "CLIENT REQUEST fill-%u\r\n", ++writer->serial);
        writer->replies_left++;
    }
    for (const char *at = text; *at != 0; at++) {
        if (at > text && at[-1] == ' ' && (at[1] == ' ' || at[1] == 0) &&
            strchr("SKNTV", *at) != NULL)
            expand_placeholder(writer, *at, commands[row].type);
        else
            buf_put_u8(&writer->out, (uint8_t)*at);
    }
    buf_putf(&writer->out, "\r\n");
    writer->replies_left++;
}

void reshard_writer_tick(struct reshard_writer *writer)
{
    if (!sim_conn_ensure_connected(&writer->conn, writer->replies_left > 0) ||
        writer->replies_left > 0)
        return;
    writer->out.len = 0;
    for (uint32_t n = 1 + random_below(writer, PIPELINE_MAX); n > 0; n--)
        put_random_command(writer);
    /* A large write can exceed the simulator's wal-keep, so that a replica never catches up. */
    if (writer->conn.world->plan->reshard.has_large_writes &&
        !writer->conn.world->is_quiet_period && random_below(writer, 3) == 0) {
        buf_putf(&writer->out, "SETRANGE %s{l}a 200000 x\r\nRENAME %s{l}a %s{l}b\r\n",
                 writer->prefix, writer->prefix, writer->prefix);
        writer->replies_left += 2;
    }
    buf_put_u8(&writer->out, 0);
    world_log(writer->conn.world, "     the resharding's writer sends to s%u: %s",
              writer->conn.target + 1, (const char *)writer->out.at);
    sim_conn_send(&writer->conn, (const char *)writer->out.at);
}

static void on_reply(void *ctx, struct bytes reply)
{
    struct reshard_writer *writer = ctx;
    /* Random commands cause these errors, whether or not a resharding is running. */
    const bool is_ordinary = bytes_start_with(reply, "-ERR no such key") ||
                             bytes_start_with(reply, "-ERR source and destination") ||
                             (writer->conn.world->plan->workload == &workload_mode_change &&
                              bytes_start_with(reply, "-MODE"));

    writer->replies_left--;
    if (!bytes_start_with(reply, "-") || is_ordinary) return;
    world_log(writer->conn.world, "     the resharding's writer receives %.*s", (int)reply.len - 2,
              (const char *)reply.at);
    reshard_check_client_error(writer->conn.world, reply);
}

static void on_disconnect(void *ctx)
{
    struct reshard_writer *writer = ctx;

    writer->replies_left = 0;
}

struct reshard_writer *reshard_writer_new(struct world *w)
{
    struct reshard_writer *writer = mem_alloc_zeroed(&w->mem, sizeof *writer);

    writer->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 1101);
    writer->out = buf_new(&w->mem);
    writer->conn = sim_conn_new(w, RESHARD_NODE, random_below(writer, w->plan->machines),
                                on_disconnect, writer);
    writer->conn.on_raw_reply = on_reply;
    return writer;
}
