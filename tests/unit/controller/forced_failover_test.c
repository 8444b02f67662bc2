/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how controller/reconcile/forced_failover.c replies to a client whose forced failover or
 * move was sent to the meta leader (the leader of the Raft group that stores cluster metadata). */
#include "route/request/reroute.h"
#include "route/request/task.h"
#include "server/stub_server.h"
#include "shard/replica/repair.h"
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

bool controller_send_meta_command(struct server *s, const struct meta_command *command)
{
    (void)s;
    (void)command;
    return false;
}

/* Index of the last meta shard entry that this server has applied. */
static uint64_t meta_applied_index;

struct log_index controller_meta_applied_index(const struct server *s)
{
    (void)s;
    return (struct log_index){meta_applied_index};
}

struct meta_observer reconcile_meta_callbacks(struct server *s)
{
    (void)s;
    return (struct meta_observer){0};
}

const struct policy *controller_shard_policy(const struct server *s, const struct meta_shard *shard)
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

bool shard_is_stranded(const struct shard *s)
{
    (void)s;
    return false;
}

bool retire_if_log_is_detached(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
    return false;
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

static void deliver_meta_leader_reply(struct stub_server *h, struct bytes text)
{
    const struct forward_reply reply = {.bytes = text};

    task_on_request_result(&h->s, submitted, &reply, ERROR_NONE);
    tasks_on_iteration(&h->s);
    mem_free(&h->mem, submitted, sizeof *submitted);
}

/* The server shuts down while a forced failover is waiting. The pending reply is freed
 * with its client, or with the task if the client has already disconnected. */
static void shutdown_frees_pending_failover_reply_once(void **state)
{
    (void)state;
    for (int is_disconnected = 0; is_disconnected < 2; is_disconnected++) {
        struct stub_server *h = stub_server_new();
        struct client_ctx *c = &stub_server_open_client(h, 1)->client_ctx;
        forced_failover_start(&h->s, c,
                              &(struct meta_command){.kind = META_COMMAND_FORCE, .keyspace = 7});
        submitted->replica_wait.meta_index.v = meta_applied_index + 1;
        deliver_meta_leader_reply(h, BYTES_OF("+OK\r\n"));
        assert_non_null(h->s.route->tasks.polling.first);
        if (is_disconnected) {
            struct buf out = buf_new(&h->mem);
            server_on_client_closed(&h->s, c->conn);
            stub_server_end_iteration(h, &out, SIZE_MAX);
            buf_free(&out);
        }
        stub_server_free(h); /* stub_server_free() fails on a leak or a double free. */
    }
}

/* The meta leader's metadata decides whether a move is possible. If the meta leader
 * refuses, the client gets that error immediately. */
static void meta_leader_refusal_is_returned_to_client(void **state)
{
    const struct meta_command move = {.kind = META_COMMAND_MOVE, .keyspace = 7, .server = {2}};
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client_ctx *c = &stub_server_open_client(h, 1)->client_ctx;
    struct buf effects = buf_new(&h->mem), text = buf_new(&h->mem), out = buf_new(&h->mem);
    struct meta_change change = {&effects};
    struct reply reply = {&text, 2};

    /* The meta leader has no keyspace with id 7. */
    forced_failover_evaluate(&h->s, &move, &change, &reply);
    assert_int_equal(effects.len, 0);
    forced_failover_start(&h->s, c, &move);
    deliver_meta_leader_reply(h, buf_bytes(&text));
    assert_null(h->s.route->tasks.polling.first);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_true(out.len > 4 && out.len == text.len);
    assert_memory_equal(out.at, "-ERR", 4);
    buf_free(&effects);
    buf_free(&text);
    buf_free(&out);
    stub_server_free(h);
}

/* The meta leader may reply and then fail before this server has received the new
 * metadata entry. The client's reply must wait for that entry, because the older metadata
 * would wrongly show the failover as complete. */
static void failover_reply_waits_for_local_metadata_to_catch_up(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client_ctx *c = &stub_server_open_client(h, 1)->client_ctx;
    struct buf out = buf_new(&h->mem);

    forced_failover_start(&h->s, c,
                          &(struct meta_command){.kind = META_COMMAND_FORCE, .keyspace = 7});
    submitted->replica_wait.meta_index.v = 5;
    h->s.config.limits.request_timeout_ns = NS_PER_SEC;
    meta_applied_index = 4;
    deliver_meta_leader_reply(h, BYTES_OF("+OK\r\n"));
    tasks_on_iteration(&h->s);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_int_equal(out.len, 0);
    meta_applied_index = 5;
    tasks_on_iteration(&h->s);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_int_equal(out.len, 5);
    assert_memory_equal(out.at, "+OK\r\n", 5);
    buf_free(&out);
    stub_server_free(h);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(shutdown_frees_pending_failover_reply_once),
        cmocka_unit_test(meta_leader_refusal_is_returned_to_client),
        cmocka_unit_test(failover_reply_waits_for_local_metadata_to_catch_up),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
