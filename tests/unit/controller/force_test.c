/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how controller/force.c replies to a client whose forced failover or move was sent
 * to the meta leader (the leader of the Raft group that stores cluster metadata). */
#include "route/reroute.h"
#include "server/half_server.h"
#include "unit.h"

/* ---- stubs for other modules ---- */

void reroute_on_transaction_end(struct server *s, struct client_ctx *c)
{
    (void)s, (void)c;
}

static struct request *submitted;

struct request *request_new_meta_command(struct server *s, uint8_t resp,
                                         const struct meta_command *command)
{
    (void)command;
    submitted = mem_alloc_zeroed(s->mem, sizeof *submitted);
    submitted->resp = resp;
    return submitted;
}

void request_submit(struct server *s, struct request *r)
{
    (void)s;
    assert_ptr_equal(r, submitted);
}

bool reconcile_send_meta_command(struct server *s, const struct meta_command *command)
{
    (void)s;
    (void)command;
    return false;
}

/* Index of the last meta shard entry that this server has applied. */
static uint64_t known;

struct log_index reconcile_meta_applied_index(const struct server *s)
{
    (void)s;
    return (struct log_index){known};
}

struct meta_observer reconcile_meta_callbacks(struct server *s)
{
    (void)s;
    return (struct meta_observer){0};
}

const struct policy *reconcile_shard_policy(const struct server *s, const struct meta_shard *shard)
{
    (void)s;
    (void)shard;
    return NULL;
}

struct group_state *server_group_state_ensure(struct server *s, struct group_id group)
{
    (void)s;
    (void)group;
    return NULL;
}

struct group_state *server_group_state_find(const struct server *s, struct group_id group)
{
    (void)s;
    (void)group;
    return NULL;
}

void group_state_mark_dirty(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

bool peer_is_reachable(const struct server *s, struct server_id id)
{
    (void)s;
    (void)id;
    return false;
}

struct raft_info shard_raft_status(const struct shard *s)
{
    (void)s;
    return (struct raft_info){0};
}

const struct raft *shard_raft(const struct shard *s)
{
    (void)s;
    return NULL;
}

void shard_fence_older_epochs(struct shard *s, uint32_t epoch, struct instant now)
{
    (void)s;
    (void)epoch;
    (void)now;
}

void shard_force_failover(struct shard *s, uint32_t epoch, const struct raft_config *config,
                          struct instant now)
{
    (void)s;
    (void)epoch;
    (void)config;
    (void)now;
}

/* ---- tests ---- */

static void tell(struct half *h, struct bytes text)
{
    const struct forward_reply reply = {.bytes = text};

    task_on_request_result(&h->s, submitted, &reply, ERROR_NONE);
    tasks_on_iteration(&h->s);
    mem_free(&h->mem, submitted, sizeof *submitted);
}

/* The server shuts down while a forced failover is waiting. The pending reply is freed
 * with its client, or with the task if the client has already disconnected. */
static void the_end_of_a_server_frees_an_answer_once(void **state)
{
    const struct meta_keyspace keyspace = {.id = 7};
    (void)state;
    for (int gone = 0; gone < 2; gone++) {
        struct half *h = half_new();
        struct client_ctx *c = &half_client(h, 1)->client_ctx;
        forced_failover_start(&h->s, c, &keyspace, (struct server_id){0});
        submitted->meta_index.v = known + 1;
        tell(h, BYTES_OF("+OK\r\n"));
        assert_non_null(h->s.route->tasks.polling.first);
        if (gone) {
            struct buf out = buf_new(&h->mem);
            server_on_client_closed(&h->s, c->conn);
            half_turn(h, &out, SIZE_MAX);
            buf_free(&out);
        }
        half_free(h); /* half_free() fails on a leak or a double free. */
    }
}

/* The meta leader's metadata decides whether a move is possible. If the meta leader
 * refuses, the client gets that error immediately. */
static void what_the_meta_leader_refuses_is_told(void **state)
{
    const struct meta_keyspace keyspace = {.id = 7};
    const struct meta_command order = {.kind = META_COMMAND_MOVE, .keyspace = 7, .server = {2}};
    (void)state;
    struct half *h = half_new();
    struct client_ctx *c = &half_client(h, 1)->client_ctx;
    struct buf effects = buf_new(&h->mem), text = buf_new(&h->mem), out = buf_new(&h->mem);
    struct meta_change change = {&effects};
    struct reply reply = {&text, 2};

    /* The meta leader has no keyspace with id 7. */
    forced_failover_evaluate(&h->s, &order, &change, &reply);
    assert_int_equal(effects.len, 0);
    forced_failover_move_voter(&h->s, c, &keyspace, (struct server_id){2});
    tell(h, buf_bytes(&text));
    assert_null(h->s.route->tasks.polling.first);
    half_turn(h, &out, SIZE_MAX);
    assert_true(out.len > 4 && out.len == text.len);
    assert_memory_equal(out.at, "-ERR", 4);
    buf_free(&effects);
    buf_free(&text);
    buf_free(&out);
    half_free(h);
}

/* The meta leader may reply and then fail before this server has received the new
 * metadata entry. The client's reply must wait for that entry, because the older metadata
 * would wrongly show the failover as complete. */
static void an_older_view_does_not_tell_the_end(void **state)
{
    const struct meta_keyspace keyspace = {.id = 7};
    (void)state;
    struct half *h = half_new();
    struct client_ctx *c = &half_client(h, 1)->client_ctx;
    struct buf out = buf_new(&h->mem);

    forced_failover_start(&h->s, c, &keyspace, (struct server_id){0});
    submitted->meta_index.v = 5;
    h->s.config.limits.request_timeout_ns = NS_PER_SEC;
    known = 4;
    tell(h, BYTES_OF("+OK\r\n"));
    tasks_on_iteration(&h->s);
    half_turn(h, &out, SIZE_MAX);
    assert_int_equal(out.len, 0);
    known = 5;
    tasks_on_iteration(&h->s);
    half_turn(h, &out, SIZE_MAX);
    assert_int_equal(out.len, 5);
    assert_memory_equal(out.at, "+OK\r\n", 5);
    buf_free(&out);
    half_free(h);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_end_of_a_server_frees_an_answer_once),
        cmocka_unit_test(what_the_meta_leader_refuses_is_told),
        cmocka_unit_test(an_older_view_does_not_tell_the_end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
