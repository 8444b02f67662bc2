/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the clients that write MODE multi collections. See multi_collections.h. */
#include "sim/workloads/leaderless/multi_collections.h"

#include <inttypes.h>

#include "sim/checkers/multi/sites.h"
#include "sim/workloads/sim_conn.h"

enum {
    /* Number of keys in use: one each for hash, set, sorted set and list commands, and
     * one key that receives commands of every type. */
    N_KEY_KINDS = 5,
    /* The clients switch to new keys after this many requests, because the checker's work
     * grows with the number of writes per key. */
    REQUESTS_PER_KEY = 400,
    N_ELEMENT_NAMES = 8,
    /* The length in bytes of each hash field or set member is a multiple of this number.
     * The names are long so that a few elements fill one page of the stored
     * collection. */
    NAME_BYTES = 90,
    LARGE_BYTES = 1100,
};

struct crdt_client {
    struct sim_conn conn;
    bool is_waiting;
};

struct crdt_clients {
    struct prng prng;
    struct crdt_client list[PLAN_MACHINES_MAX];
    struct buf line;
    uint64_t n_requests;
};

/* Command templates. Each lowercase letter is a placeholder:
 *
 *    k  the key
 *    o  the key that receives commands of every type
 *    m  an element name
 *    n  a number
 *    v  a large value
 *    s  the constant SITES_SCORE_STEP */
static const char *const command_templates[N_KEY_KINDS][8] = {
    {"HSET k m n", "HSET k m n m n", "HSET k m v", "HINCRBY k m n", "HINCRBY k m n",
     "HINCRBY k m n", "HDEL k m", "HDEL k m m m"},
    {"SADD k m", "SADD k m", "SADD k m m m", "SADD k m m", "SREM k m", "SREM k m m", "SPOP k",
     "SMOVE k o m"},
    {"ZADD k n m", "ZADD k n m n m", "ZINCRBY k s m", "ZINCRBY k s m", "ZINCRBY k s m", "ZREM k m",
     "ZPOPMAX k", "ZREMRANGEBYRANK k 1 2"},
    {"LPUSH k m", "RPUSH k m n", "RPUSH k v", "LPOP k", "RPOP k", "LSET k 0 n", "LTRIM k 0 5",
     "RPOPLPUSH k k"},
    {"DEL k", "DEL o", "SET o n", "SET o v", "PEXPIRE k n", "PEXPIRE k n", "PERSIST k",
     "RENAME k o"},
};

/* Additional command templates for tests that set plan->crdt_merges, which check the merging
 * of concurrent PFADD, SETBIT and ZADD GT. More placeholders:
 *
 *    r  the prefix of a key that sites_merges.c checks
 *    b  one of 200 bit offsets
 *    f  one of 5 bit offsets, so few that a bitmap's limited history of recent edits
 *       (crdt/edits.h) never has to drop an edit
 *    t  a short TTL */
static const char *const merge_templates[] = {"PFADD r.s n n",  "SETBIT r.o b 1",  "SETBIT r.b f 0",
                                              "SETBIT r.b f 1", "ZADD r.z GT n a", "PEXPIRE k t",
                                              "PEXPIRE k t",    "PEXPIRE k 9000"};

/* Additional templates for such tests with a small work budget, where a hash with a few fields is
 * large. They make a bulk write (crdt/bulk_write.h) race with increments. */
static const char *const bulk_write_templates[] = {"HINCRBY k a n", "HINCRBY k a n",
                                                   "HINCRBY k a n", "HSET k x n y n z n", "DEL k"};

static void expand_placeholder(struct crdt_clients *all, char placeholder, uint64_t kind)
{
    const uint64_t n = prng_range(&all->prng, 1, 3000), round = all->n_requests / REQUESTS_PER_KEY;
    struct buf *out = &all->line;

    switch (placeholder) {
    case 'k': buf_putf(out, "own:c%" PRIu64 ".%" PRIu64, round, kind); break;
    case 'o': buf_putf(out, "own:c%" PRIu64 ".%d", round, N_KEY_KINDS - 1); break;
    case 'm': buf_putf(out, "%0*d", (int)(n % N_ELEMENT_NAMES) * NAME_BYTES, 0); break;
    case 'n': buf_putf(out, "%" PRIu64, n); break;
    case 'v': buf_putf(out, "v%0*" PRIu64, LARGE_BYTES, n); break;
    case 's': buf_putf(out, "%d", SITES_SCORE_STEP); break;
    case 'r': buf_putf(out, "own:m%" PRIu64, round); break;
    case 'b': buf_putf(out, "%" PRIu64, n % 200); break;
    case 'f': buf_putf(out, "%" PRIu64, n % 5 * 7); break;
    case 't': buf_putf(out, "%" PRIu64, n / 3 + 1); break;
    default: buf_put_u8(out, (uint8_t)placeholder);
    }
}

static void send_random_command(struct crdt_clients *all, struct crdt_client *s)
{
    struct prng *prng = &all->prng;
    const uint64_t type = prng_below(prng, N_KEY_KINDS - 1), roll = prng_below(prng, 10);
    const char *line = command_templates[roll == 0 ? N_KEY_KINDS - 1 : type][prng_below(prng, 8)];
    const bool merges = s->conn.world->plan->crdt_merges && prng_chance(prng, 400);
    uint64_t kind = !merges && (roll == 1 || roll == 2) ? N_KEY_KINDS - 1 : type;

    if (merges)
        line = merge_templates[prng_below(prng, sizeof merge_templates / sizeof *merge_templates)];
    if (merges && s->conn.world->plan->multi_work_max > 0 && prng_chance(prng, 400)) {
        line = bulk_write_templates[prng_below(prng, sizeof bulk_write_templates /
                                                         sizeof *bulk_write_templates)];
        kind = 0;
    }
    all->line.len = 0;
    for (char before = ' '; *line != 0; before = *line++) {
        if (before == '.')
            buf_put_u8(&all->line, (uint8_t)*line);
        else
            expand_placeholder(all, *line, kind);
    }
    buf_put(&all->line, "\r\n", sizeof "\r\n");
    sim_conn_send(&s->conn, (const char *)all->line.at);
    s->is_waiting = true;
    all->n_requests++;
}

static void on_disconnect(void *ctx)
{
    struct crdt_client *s = ctx;

    s->is_waiting = false;
}

static void on_reply(void *ctx, const struct parsed_reply *reply)
{
    struct crdt_client *s = ctx;

    s->conn.world->report.marks[MARK_multi_collection_writes] += reply->parts[0].type != '-';
    s->is_waiting = false;
}

static void on_tick(void *ctx, uint64_t machine, uint64_t unused)
{
    struct world *w = ctx;
    struct crdt_clients *all = w->crdt_clients;
    struct crdt_client *s = &all->list[machine];

    (void)unused;
    if (w->is_quiet_period) return;
    s->conn.target = (uint32_t)machine;
    if (sim_conn_ensure_connected(&s->conn, s->is_waiting) && !s->is_waiting)
        send_random_command(all, s);
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&all->prng, NS_PER_MS, 120 * NS_PER_MS),
                      on_tick, w, machine, 0);
}

struct crdt_clients *crdt_clients_new(struct world *w)
{
    if (!w->plan->crdt_clients) return NULL;

    struct crdt_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);
    all->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 350);
    all->line = buf_new(&w->mem);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        all->list[i].conn = sim_conn_new(w, EXPIRY_NODE, 0, on_disconnect, &all->list[i]);
        all->list[i].conn.on_parsed_reply = on_reply;
    }
    return all;
}

void crdt_clients_begin(struct world *w)
{
    for (uint32_t i = 0; w->crdt_clients != NULL && i < w->plan->machines; i++)
        on_tick(w, i, 0);
}
