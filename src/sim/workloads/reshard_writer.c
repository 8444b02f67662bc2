/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client that reshard_writer.h describes. */
#include "sim/workloads/reshard_writer.h"

#include <stdio.h>

#include "sim/checkers/reshard_check.h"
#include "sim/workloads/workload.h"

enum { STRINGS = 16, COLLECTIONS = 3, ELEMENTS = 40, PIPELINE_MAX = 3 };

struct reshard_writer {
    struct caller_permissions caller;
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

static uint32_t draw(struct reshard_writer *x, uint32_t n)
{
    return (uint32_t)prng_below(&x->prng, n);
}

/* Appends the argument that a letter of a template stands for. */
static void put_argument(struct reshard_writer *x, char letter, char type)
{
    if (letter == 'S') buf_putf(&x->out, "%sf%u", x->prefix, draw(x, STRINGS));
    if (letter == 'K') buf_putf(&x->out, "%sf%c%u", x->prefix, type, draw(x, COLLECTIONS));
    if (letter == 'N') buf_putf(&x->out, "%u", draw(x, ELEMENTS));
    if (letter == 'T') buf_putf(&x->out, "%u", 1 + draw(x, draw(x, 2) == 0 ? 300 : 20000));
    if (letter != 'V') return;
    /* A few values are too large for a page of a collection. */
    const uint32_t len = draw(x, 20) == 0 ? 1100 : draw(x, 200);
    buf_putf(&x->out, "%0*u", (int)len, ++x->serial);
}

static void put_command(struct reshard_writer *x)
{
    const struct world *w = x->caller.world;
    const char *keyspace = reshard_draw_keyspace(w, &x->prng);
    const uint32_t row = draw(x, sizeof commands / sizeof *commands);
    const char *text = commands[row].text;

    snprintf(x->prefix, sizeof x->prefix, "%s:", keyspace);
    if (strcmp(keyspace, "default") == 0) x->prefix[0] = 0;
    if (commands[row].type == 0 && draw(x, 8) == 0) {
        buf_putf(&x->out, "CLIENT REQUEST fill-%u\r\n", ++x->serial);
        x->replies_left++;
    }
    for (const char *at = text; *at != 0; at++) {
        if (at > text && at[-1] == ' ' && (at[1] == ' ' || at[1] == 0) &&
            strchr("SKNTV", *at) != NULL)
            put_argument(x, *at, commands[row].type);
        else
            buf_put_u8(&x->out, (uint8_t)*at);
    }
    buf_putf(&x->out, "\r\n");
    x->replies_left++;
}

void reshard_writer_tick(struct reshard_writer *x)
{
    if (!caller_tick(&x->caller, x->replies_left > 0) || x->replies_left > 0) return;
    x->out.len = 0;
    for (uint32_t n = 1 + draw(x, PIPELINE_MAX); n > 0; n--)
        put_command(x);
    buf_put_u8(&x->out, 0);
    world_log(x->caller.world, "     the resharding's writer sends to s%u: %s",
              x->caller.target + 1, (const char *)x->out.at);
    caller_ask(&x->caller, (const char *)x->out.at);
}

static void replied(void *ctx, struct bytes reply)
{
    struct reshard_writer *x = ctx;
    /* Random commands cause these errors, whether or not a resharding is running. */
    const bool is_ordinary = reply_begins(reply, "-ERR no such key") ||
                             reply_begins(reply, "-ERR source and destination");

    x->replies_left--;
    if (!reply_begins(reply, "-") || is_ordinary) return;
    world_log(x->caller.world, "     the resharding's writer receives %.*s", (int)reply.len - 2,
              (const char *)reply.at);
    reshard_check_error(x->caller.world, reply);
}

static void gone(void *ctx)
{
    struct reshard_writer *x = ctx;

    x->replies_left = 0;
}

struct reshard_writer *reshard_writer_new(struct world *w)
{
    struct reshard_writer *x = mem_alloc_zeroed(&w->mem, sizeof *x);

    x->prng = prng_for(w->seed, PRNG_CLIENTS + 1101);
    x->out = buf_new(&w->mem);
    x->caller = (struct caller_permissions){.world = w,
                                            .node = RESHARD_NODE,
                                            .target = draw(x, w->plan->machines),
                                            .in = buf_new(&w->mem),
                                            .replied = replied,
                                            .gone = gone,
                                            .ctx = x};
    return x;
}
