/* SPDX-License-Identifier: Apache-2.0 */
/* Tests SESSION TOKEN and SESSION RESUME (client/session_token.c). A session token lists the log
 * position that a client has seen in each shard. RESUME must restore these positions, and
 * must reject malformed tokens and tokens of other clusters. */
#include "route/request/reroute.h"
#include "route/request/source_positions.h"
#include "route/request/task.h"
#include "server/stub_server.h"
#include "shard/replica/position.h"

#include "base/hash.h"
#include "base/prng.h"
#include "unit.h"

enum { SHARDS_MAX = 256, TEXT_MAX = 20000 };

/* ---- stubs for other modules ---- */

void reroute_on_transaction_end(struct server *s, struct client_ctx *c)
{
    (void)s, (void)c;
}

bool source_position_is_covered(const struct client_ctx *c, struct group_id group)
{
    (void)c, (void)group;
    return false;
}

uint64_t source_positions_token_round(const struct client_ctx *c)
{
    return c->session_round;
}

/* If not 0, this server has a MODE multi replica (site) of shard 7, with entries up to
 * this index. If 0, the server has no replicas. */
static uint64_t site_last_index;

struct group_state *server_group_state_find(const struct server *s, struct group_id group)
{
    return site_last_index > 0 && group.v == 7 ? s->all_groups[0] : NULL;
}

bool shard_is_ready_leader(const struct shard *s)
{
    (void)s;
    return site_last_index > 0;
}

enum mode_column shard_column(const struct shard *s)
{
    (void)s;
    return site_last_index > 0 ? COLUMN_MULTI : COLUMN_LOG;
}

enum shard_position_state shard_check_position(const struct shard *s,
                                               const struct shard_position *p)
{
    (void)s;
    return p->index.v <= site_last_index ? POSITION_REACHED : POSITION_NOT_REACHED;
}

struct shard_position shard_session_position(struct shard *s)
{
    (void)s;
    return (struct shard_position){{site_last_index}, {1}, true};
}

enum shard_position_state shard_position_in_wal(const struct shard *s,
                                                const struct shard_position *p, struct lsn *end)
{
    (void)end;
    return shard_check_position(s, p);
}

struct task *task_new_wait(struct server *s, struct client_ctx *c, task_step_fn *step,
                           task_timeout_fn *on_timeout)
{
    (void)s, (void)c, (void)step, (void)on_timeout;
    fail_msg("no position awaits the log");
    return NULL;
}

void task_start(struct server *s, struct task *t)
{
    (void)s, (void)t;
}

void task_schedule_wakeup(struct server *s, struct instant until)
{
    (void)s, (void)until;
}

void group_state_mark_dirty(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

/* ---- helpers and tests ---- */

static uint64_t next_conn_id = 1;

/* Ends the event loop iteration and returns the reply that was sent: an error, OK or a
 * token. The result is valid until the next call. */
static struct bytes flush_reply(struct stub_server *h)
{
    static uint8_t text[TEXT_MAX];
    struct buf out = buf_new(&h->mem);

    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_true(out.len < sizeof text);
    memcpy(text, out.at, out.len);
    struct bytes b = {text, out.len};
    /* For a bulk string, return only the content. */
    if (text[0] == '$') {
        const uint8_t *end = memchr(text, '\n', out.len);
        assert_non_null(end);
        b = (struct bytes){end + 1, out.len - (size_t)(end + 1 - text) - 2};
    }
    buf_free(&out);
    return b;
}

static bool try_resume(struct stub_server *h, struct client *c, struct bytes token)
{
    session_resume_command(&h->s, c, token);
    return flush_reply(h).at[0] == '+';
}

static void record_position(struct client *c, uint32_t group, uint64_t index, uint64_t term,
                            bool is_committed)
{
    const struct shard_position p = {{index}, {term}, is_committed};

    client_record_position(&c->client_ctx, (struct group_id){group}, &p, true);
}

static struct bytes copy_token(struct bytes token, uint8_t scratch[TEXT_MAX])
{
    assert_true(token.len < TEXT_MAX);
    memcpy(scratch, token.at, token.len);
    return (struct bytes){scratch, token.len};
}

static void resume_restores_only_positions_of_token(void **state)
{
    static uint8_t scratch[TEXT_MAX];
    struct stub_server *h = stub_server_new();
    struct client *a = stub_server_open_client(h, next_conn_id++),
                  *b = stub_server_open_client(h, next_conn_id++);
    (void)state;

    h->s.identity.cluster.v = 77;
    record_position(a, 4, 1000000, 3, true);
    record_position(a, 1, UINT64_MAX, UINT64_MAX, false);
    session_token_command(&h->s, a);
    assert_true(a->client_ctx.has_session);
    const struct bytes token = copy_token(flush_reply(h), scratch);

    record_position(b, 9, 5, 5, true);
    assert_true(try_resume(h, b, token));
    assert_true(b->client_ctx.has_session);
    assert_int_equal(b->client_ctx.n_positions, 3);
    assert_int_equal(client_seen_position(&b->client_ctx, (struct group_id){9}).index.v, 0);
    /* RESUME discards the read position in shard 9, but keeps the position of the
     * connection's own write, which WAIT needs. */
    assert_int_equal(b->client_ctx.positions[0].last_write.index.v, 5);
    const struct shard_position four = client_seen_position(&b->client_ctx, (struct group_id){4});
    assert_int_equal(four.index.v, 1000000);
    assert_int_equal(four.term.v, 3);
    assert_true(four.is_committed);
    assert_false(client_seen_position(&b->client_ctx, (struct group_id){1}).is_committed);
    /* Positions from a token do not count as the connection's own writes. */
    assert_int_equal(b->client_ctx.positions[1].last_write.index.v, 0);

    h->s.identity.cluster.v = 78;
    assert_false(try_resume(h, b, token));
    /* A rejected token changes nothing. */
    assert_int_equal(b->client_ctx.n_positions, 3);

    h->s.identity.cluster.v = 77;
    /* The new token omits shard 9, which has only a write position and no read
     * position. */
    session_token_command(&h->s, b);
    assert_true(bytes_equal(flush_reply(h), (struct bytes){scratch, token.len}));
    stub_server_free(h);
}

/* A client that moves to another MODE multi replica (site) must not see older data there.
 * So the token must cover both the local replica's data and everything that the session
 * saw before. */
static void site_token_covers_replica_and_session_positions(void **state)
{
    struct stub_server *h = stub_server_new();
    struct client *a = stub_server_open_client(h, next_conn_id++);
    (void)state;

    record_position(a, 7, 10, 1, true);
    site_last_index = 9;
    session_token_command(&h->s, a);
    (void)flush_reply(h);
    assert_int_equal(client_seen_position(&a->client_ctx, (struct group_id){7}).index.v, 10);
    site_last_index = 12;
    session_token_command(&h->s, a);
    (void)flush_reply(h);
    assert_int_equal(client_seen_position(&a->client_ctx, (struct group_id){7}).index.v, 12);
    site_last_index = 0;
    stub_server_free(h);
}

static void token_is_limited_to_256_shards(void **state)
{
    static uint8_t scratch[TEXT_MAX];
    struct stub_server *h = stub_server_new();
    struct client *a = stub_server_open_client(h, next_conn_id++),
                  *b = stub_server_open_client(h, next_conn_id++);
    (void)state;

    for (uint32_t g = 0; g < SHARDS_MAX; g++)
        record_position(a, UINT32_MAX - 1 - g, UINT64_MAX - g, UINT64_MAX, false);
    session_token_command(&h->s, a);
    const struct bytes token = copy_token(flush_reply(h), scratch);
    assert_true(try_resume(h, b, token));
    assert_int_equal(b->client_ctx.n_positions, SHARDS_MAX);
    record_position(a, 1, 1, 1, true);
    session_token_command(&h->s, a);
    assert_int_equal(flush_reply(h).at[0], '-');
    stub_server_free(h);
}

static uint8_t hex_digit(uint32_t v)
{
    return (uint8_t)"0123456789abcdef"[v & 15];
}

/* Returns a token made of `body` and a valid checksum, hex-encoded into `text`. */
static struct bytes encode_token(const uint8_t *body, size_t len, uint8_t *text)
{
    uint8_t sum[8];

    store_u64le(sum, hash64((struct bytes){body, len}));
    for (size_t i = 0; i < len + 8; i++) {
        const uint8_t v = i < len ? body[i] : sum[i - len];
        text[2 * i] = hex_digit(v >> 4);
        text[2 * i + 1] = hex_digit(v);
    }
    return (struct bytes){text, 2 * (len + 8)};
}

/* A token with a valid checksum and a randomly altered body must be either rejected or
 * accepted completely. */
static void altered_token_is_rejected_or_fully_accepted(void **state)
{
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, next_conn_id++);
    struct prng rng = prng_seed(5);
    uint8_t text[400];
    (void)state;

    h->s.identity.cluster.v = 7;
    const uint8_t good[] = {1, 7, 0, 0, 0, 0, 0, 0, 0, 2, 3, 9, 4, 1, 8, 5, 4, 0};
    assert_true(try_resume(h, c, encode_token(good, sizeof good, text)));
    uint32_t refused = 0;
    for (uint32_t i = 0; i < 20000; i++) {
        uint8_t body[40];
        const size_t len = i % 3 == 0 ? prng_below(&rng, sizeof body) : sizeof good;
        for (size_t k = 0; k < sizeof body; k++)
            body[k] = k < sizeof good ? good[k] : (uint8_t)prng_next(&rng);
        body[prng_below(&rng, sizeof good)] = (uint8_t)prng_next(&rng);
        refused += !try_resume(h, c, encode_token(body, len, text));
        assert_true(c->client_ctx.n_positions <= 2);
        for (uint32_t p = 0; p < c->client_ctx.n_positions; p++)
            assert_true(c->client_ctx.positions[p].seen.index.v > 0);
    }
    assert_true(refused > 10000 && refused < 20000);
    stub_server_free(h);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(resume_restores_only_positions_of_token),
        cmocka_unit_test(site_token_covers_replica_and_session_positions),
        cmocka_unit_test(token_is_limited_to_256_shards),
        cmocka_unit_test(altered_token_is_rejected_or_fully_accepted),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
