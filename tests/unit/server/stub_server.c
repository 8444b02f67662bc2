/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the partial server that stub_server.h declares. */
#include "server/stub_server.h"

#include <stdlib.h>

#include "client/admin_tunnel.h"
#include "client/auth.h"
#include "client/multi.h"
#include "context/audit.h"
#include "context/users.h"
#include "feed/feed.h"
#include "mem_test_alloc.h"
#include "pubsub/match_queue.h"
#include "route/request/authorize.h"
#include "route/request/reply_flow.h"
#include "route/request/request_queue.h"
#include "route/request/source_positions.h"
#include "route/request/task.h"
#include "route/request/throttle.h"
#include "unit.h"

struct stub_server *stub_server;

struct stub_server *stub_server_new(void)
{
    struct stub_server *h = calloc(1, sizeof *h);

    assert_non_null(h);
    h->mem = mem_for_test();
    h->s.mem = &h->mem;
    h->s.config.limits = (struct server_limits){
        .clients_max = 100,
        .client_output_bytes_max = 1 << 20,
        .client_output_pause_bytes = 1 << 14,
        .client_input_bytes_max = 1 << 20,
        .value_bytes_max = 1 << 20,
        .multi_work_max = 4096,
        .request_timeout_ns = 5 * NS_PER_SEC,
    };
    h->s.now.ns = NS_PER_SEC;
    h->s.scripts = &h->scripts;
    module_states_attach(&h->modules, &h->s, &h->gs);
    h->s.route->request_hooks = (struct request_hooks){
        .on_condition_result = request_on_condition_result,
        .cancel_position_check = source_positions_cancel_check,
        .undo_pop = undo_blocking_pop};
    clients_init(&h->s);
    h->s.route->timers = heap_new(&h->mem);
    /* A non-NULL placeholder, which is never dereferenced. */
    h->gs.shard = (struct shard *)(void *)h;
    h->s.all_groups = mem_alloc(&h->mem, sizeof *h->s.all_groups);
    h->s.all_groups[0] = &h->gs;
    h->s.n_groups = 1;
    h->term.v = 1;
    stub_server = h;
    return h;
}

void stub_server_free(struct stub_server *h)
{
    clients_free(&h->s);
    heap_free(&h->s.route->timers);
    mem_free(&h->mem, h->s.all_groups, sizeof *h->s.all_groups);
    assert_int_equal(h->mem.used, 0);
    free(h);
    stub_server = NULL;
}

struct client *stub_server_open_client(struct stub_server *h, uint64_t conn)
{
    server_on_client_open(&h->s, (struct conn_id){conn}, BYTES_OF("127.0.0.1:5"), false);
    return hmap_find(&h->s.client->by_conn, conn);
}

void stub_server_input(struct stub_server *h, uint64_t conn, struct bytes data)
{
    while (data.len > 0) {
        size_t space = 0;
        uint8_t *at = server_get_client_read_buffer(&h->s, (struct conn_id){conn}, &space);
        assert_true(space > 0);
        const size_t len = data.len < space ? data.len : space;
        memcpy(at, data.at, len);
        server_on_client_data(&h->s, (struct conn_id){conn}, len);
        data.at += len;
        data.len -= len;
    }
}

bool stub_server_end_iteration(struct stub_server *h, struct buf *out, size_t send_bytes_max)
{
    h->n_actions = 0;
    h->s.stats.iterations++;
    const bool more = clients_end_iteration(&h->s);
    for (uint32_t i = 0; i < h->n_actions; i++) {
        const struct server_action *a = &h->actions[i];
        if (a->kind != SERVER_SEND) continue;
        const size_t n_accepted = a->bytes.len < send_bytes_max ? a->bytes.len : send_bytes_max;
        buf_put(out, a->bytes.at, n_accepted);
        client_on_sent(&h->s, a->conn, n_accepted);
        if (n_accepted < a->bytes.len) client_on_writable(&h->s, a->conn);
    }
    return more;
}

uint32_t stub_server_count_actions(const struct stub_server *h, enum server_action_kind kind)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < h->n_actions; i++)
        n += h->actions[i].kind == kind;
    return n;
}

/* ---- stubs for other modules ---- */

struct server_action *server_add_action(struct server *s, enum server_action_kind kind)
{
    (void)s;
    assert_true(stub_server->n_actions < STUB_SERVER_ACTIONS_MAX);
    struct server_action *a = &stub_server->actions[stub_server->n_actions++];
    *a = (struct server_action){.kind = kind};
    return a;
}

struct instant server_request_deadline(const struct server *s, uint64_t bytes)
{
    return (struct instant){s->now.ns + s->config.limits.request_timeout_ns +
                            bytes * SERVER_NS_PER_BYTE};
}

void server_log(struct server *s, enum server_log_level level, const char *format, ...)
{
    (void)s;
    (void)level;
    (void)format;
}

/* Always returns NULL. The symbol is weak, so a test that needs group states can define
 * its own version. */
__attribute__((weak)) struct group_state *server_group_state_find(const struct server *s,
                                                                  struct group_id group)
{
    (void)s;
    (void)group;
    return NULL;
}

void group_state_mark_active(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

enum shard_condition_state shard_check_reply_condition(
    const struct shard *s, const struct shard_reply_condition *condition)
{
    (void)s;
    if (condition->term.v != stub_server->term.v) return CONDITION_LOST;
    return condition->index.v <= stub_server->applied.v ? CONDITION_MET : CONDITION_PENDING;
}

void shard_release_reply_condition(struct shard *s, const struct shard_reply_condition *condition)
{
    (void)s;
    (void)condition;
}

struct shard_position shard_position_at(const struct shard *s, struct log_index index)
{
    (void)s;
    return (struct shard_position){index, stub_server->term, index.v <= stub_server->applied.v};
}

void request_prefetch_keys(const struct server *s, const struct resp_peeked *keys, uint32_t n)
{
    (void)s;
    (void)keys;
    (void)n;
}

void request_on_condition_result(struct server *s, struct request *r, struct pending_reply *a,
                                 enum error_code error)
{
    (void)s;
    (void)a;
    stub_server->n_results++;
    stub_server->result_request = r;
    stub_server->result = error;
}

/* These tests have no requests that wait for space for their replies. */
void reply_flow_retry_client(struct server *s, const struct client_ctx *c)
{
    (void)s;
    (void)c;
    abort();
}

void reply_flow_end_iteration(struct server *s)
{
    (void)s;
}

/* No command of these tests has keys in several shards. */
struct command_route request_find_shard(struct server *s, uint8_t database,
                                        const struct command *command, const struct bytes *args,
                                        uint32_t n_args)
{
    (void)s;
    (void)database;
    (void)command;
    (void)args;
    (void)n_args;
    return (struct command_route){.error = ERROR_NOLEADER};
}

void wait_lists_fail_all(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

void request_queues_on_disconnect(struct client_ctx *c)
{
    (void)c;
}

bool command_awaits_earlier_replies(const struct client *c, const struct command *command)
{
    (void)c;
    return command != NULL && command->id == COMMAND_WAIT;
}

bool command_accesses_keys(const struct command *command)
{
    return command != NULL && command->id == COMMAND_GET;
}

void undo_blocking_pop(struct server *s, struct group_id group, struct pop_source from,
                       struct bytes reply)
{
    (void)s;
    (void)group;
    (void)from;
    stub_server->pushed_back_bytes += reply.len;
}

void auth_set_initial_user(struct server *s, struct client *c)
{
    c->client_ctx.authenticated = s->config.password.len == 0;
}

bool clock_sync_is_waiting(struct server *s)
{
    (void)s;
    return false;
}

/* Replies with the command's name. If `hold_next_reply` is set, opens a pending reply instead,
 * which the test completes. */
void session_dispatch_command(struct server *s, struct client *c, const struct command *command,
                              const struct bytes *args, uint32_t n_args)
{
    (void)command;
    (void)n_args;
    stub_server->n_commands++;
    c->client_ctx.commands_total++;
    if (stub_server->hold_next_reply) {
        stub_server->hold_next_reply = false;
        stub_server->held_reply = pending_reply_reserve(&c->client_ctx);
        return;
    }
    struct reply r = immediate_reply_begin(&c->client_ctx);
    reply_bulk(&r, args[0]);
    immediate_reply_end(s, &c->client_ctx);
}

/* The task stubs are weak symbols, so a test can link the real route/request/task.c instead. */
__attribute__((weak)) bool tasks_on_iteration(struct server *s)
{
    (void)s;
    return false;
}

__attribute__((weak)) void task_schedule_wakeup(struct server *, struct instant)
{
}

__attribute__((weak)) void tasks_free(struct server *s)
{
    (void)s;
}

bool blocked_unblock_client(struct server *s, struct client_ctx *c, enum unblock_reason why)
{
    (void)s;
    (void)c;
    (void)why;
    return false;
}

void admin_tunnels_init(struct server *s)
{
    (void)s;
}

void admin_tunnels_free(struct server *s)
{
    (void)s;
}

void admin_tunnels_deliver(struct server *s)
{
    (void)s;
}

bool admin_tunnels_send(struct server *s)
{
    (void)s;
    return false;
}

void admin_tunnel_submit_output(struct server *s, const struct client *c, struct bytes output)
{
    (void)s;
    (void)c;
    (void)output;
}

void blocked_free(struct server *s)
{
    (void)s;
}

bool feed_unblock(struct server *s, struct client_ctx *c, enum unblock_reason why)
{
    (void)s;
    (void)c;
    (void)why;
    return false;
}

void source_positions_cancel_check(struct client_ctx *c)
{
    (void)c;
}

void subscribers_check_partition(struct server *s)
{
    (void)s;
}

void reports_on_iteration(struct server *s)
{
    (void)s;
}

void reports_free(struct server *s)
{
    (void)s;
}

void backups_on_iteration(struct server *s)
{
    (void)s;
}

void backups_free(struct server *s)
{
    (void)s;
}

void backup_end(struct server *s, struct client_ctx *c)
{
    (void)s;
    (void)c;
}

/* These tests never pause clients and never run an EXEC in steps. */
bool client_pause_delays_command(const struct server *s, const struct client *c,
                                 const struct command *command, const struct bytes *args,
                                 uint32_t n_args)
{
    (void)s;
    (void)c;
    (void)command;
    (void)args;
    (void)n_args;
    abort();
}

void client_pause_on_iteration(struct server *s)
{
    (void)s;
    abort();
}

bool exec_steps_may_continue(const struct client *c)
{
    (void)c;
    abort();
}

void exec_steps_continue(struct server *s, struct client *c)
{
    (void)s;
    (void)c;
    abort();
}

void exec_steps_free(struct server *s, struct client *c)
{
    (void)s;
    (void)c;
    abort();
}

/* These tests have no pub/sub subscribers and no client-side caching. */
void caller_remove_client(struct server *s, const struct client_ctx *c)
{
    (void)s;
    (void)c;
}

void pubsub_remove_client(struct server *s, struct client_ctx *c)
{
    (void)s;
    (void)c;
}

bool match_queue_is_needed(const struct server *s, const struct command *command,
                           const struct bytes *args, uint32_t n_args)
{
    (void)s;
    (void)command;
    (void)args;
    (void)n_args;
    return false;
}

void tracking_end_iteration(struct server *s)
{
    (void)s;
}

void route_publish_outbox(struct server *s)
{
    check(s->route->pubsub_messages.len == 0);
}

/* ---- the write throttle, which never makes a client wait ---- */

bool throttle_input_can_fit(const struct server *s, uint64_t bytes, bool grows)
{
    return !grows || s->mem->limit == 0 || bytes <= s->mem->limit;
}

enum error_code throttle_input_error(const struct server *s)
{
    (void)s;
    return ERROR_INPUT_MEMORY;
}

bool throttle_delays_input(const struct server *s, uint64_t bytes)
{
    (void)s;
    (void)bytes;
    return false;
}

bool cross_shard_write_must_wait(struct server *s, struct client *c, const struct command *command,
                                 const struct bytes *args, uint32_t n_args)
{
    (void)s;
    (void)c;
    (void)command;
    (void)args;
    (void)n_args;
    return false;
}

void cross_shard_resume_throttled(struct server *s)
{
    (void)s;
}

/* ---- these tests have no audit log and no logins ---- */

void audit_put_actor(struct buf *fields, const char *event, struct bytes user, const char *address)
{
    (void)fields;
    (void)event;
    (void)user;
    (void)address;
    abort();
}

void audit_put_name(struct buf *fields, const char *field, struct bytes name)
{
    (void)fields;
    (void)field;
    (void)name;
    abort();
}

void audit_write(struct server *s, struct bytes fields, const char *result, struct bytes error_code)
{
    (void)s;
    (void)fields;
    (void)result;
    (void)error_code;
    abort();
}

void audit_denial(struct server *s, struct bytes user, const char *address,
                  const struct command *command, const char *reason, struct bytes object)
{
    (void)s;
    (void)user;
    (void)address;
    (void)command;
    (void)reason;
    (void)object;
    abort();
}

bool users_require_login(const struct server *s)
{
    (void)s;
    return false;
}

bool client_may_see_all_keys(const struct client_ctx *c, enum command_id via)
{
    (void)via;
    (void)c;
    return true;
}

void session_describe_client(const struct server *s, const struct client_ctx *c, struct buf *out)
{
    (void)s;
    (void)c;
    (void)out;
    abort();
}
