/* SPDX-License-Identifier: Apache-2.0 */
/* Runs FAILOVER keyspace [TO server], a planned leadership transfer. force.c handles
 * FORCE, and keyspaces with FAILOVER manual.
 *
 * Any server accepts the command. That server sends a FORWARD_LEAD request to the leader
 * of each shard, one shard at a time. The leader pauses writes, lets the new leader catch
 * up, and transfers leadership (RAFT_TRANSFER_TO). The old leader replies once the
 * successor is known, or when the transfer is abandoned, which loses no data.
 * route/leader_transfer.h describes the leader's side.
 *
 * After each transfer, META_COMMAND_PREFER pins the new leader, so that leader balancing
 * does not undo the transfer. If the meta shard has no majority, the pin fails and
 * balancing may move leadership back. */
#include <stdio.h>

#include "base/text.h"
#include "controller/controller.h"
#include "shard/keyspace_error.h"

const struct meta_server *failover_server(const struct server *s, struct bytes text)
{
    const struct meta_server *named = meta_server_named(&s->meta, text);
    int64_t id;

    if (named != NULL) return named;
    if (!parse_i64(text, &id) || id < 1 || id > UINT32_MAX) return NULL;
    return meta_server(&s->meta, (struct server_id){(uint32_t)id});
}

static bool is_voter(const struct meta_shard *shard, struct server_id id)
{
    for (uint32_t i = 0; i < shard->n_voters; i++)
        if (shard->voters[i].v == id.v) return true;
    return false;
}

/* Parses the options TO and FORCE. Returns an error text, or NULL on success. */
static const char *read_options(const struct server *s, const struct bytes *args,
                                uint32_t n_args, struct server_id *to, bool *force)
{
    to->v = 0;
    *force = false;
    for (uint32_t i = 2; i < n_args; i++) {
        if (bytes_equal_nocase(args[i], "force")) {
            *force = true;
            continue;
        }
        if (!bytes_equal_nocase(args[i], "to") || i + 1 == n_args)
            return error_row(ERROR_SYNTAX)->text;
        const struct meta_server *server = failover_server(s, args[++i]);
        if (server == NULL) return "ERR no server has that name or id; see CLUSTER NODES";
        *to = server->id;
    }
    return NULL;
}

/* Returns whether leadership of every shard can move to `to`, or to any other voter if
 * `to` is 0. If not, replies with an error. This runs before any shard is transferred. */
static bool can_lead_all(struct server *s, struct client_ctx *c,
                         const struct meta_keyspace *keyspace, struct server_id to)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_shard_of(&s->meta, keyspace->id, i)) != NULL;
         i++) {
        if (to.v == 0 ? shard->n_voters > 1 : is_voter(shard, to)) continue;
        struct reply r = pending_reply_now(c);
        if (to.v == 0)
            reply_errorf(
                &r,
                "ERR shard %u has only one voter, so leadership cannot be transferred",
                shard->group.v);
        else
            reply_errorf(
                &r,
                "ERR server '%s' is not a voter of shard %u; SHARD LIST shows the voters",
                meta_server(&s->meta, to)->name.at, shard->group.v);
        pending_reply_now_done(s, c);
        return false;
    }
    return true;
}

struct failover {
    struct task task;
    /* The keyspace's id, and the index within the keyspace of the next shard whose
     * leadership is transferred. */
    uint32_t keyspace, at;
    struct server_id to;
    /* True if this task's last request asked the meta leader to record the shard's new
     * leader as the preferred leader (prefer()). False if the last request was the
     * leadership transfer itself. */
    bool told;
};

static void prefer(struct server *s, struct failover *f, uint32_t lead)
{
    const struct meta_command order = {
        .kind = META_COMMAND_PREFER, .group = f->task.last.group, .server = {lead}};

    task_call(s, &f->task, request_meta_command(s, 2, &order));
}

static void hand_over(struct server *s, struct failover *f,
                      const struct meta_shard *shard)
{
    uint8_t to[4];

    store_u32le(to, f->to.v);
    const struct bytes args[] = {BYTES_OF("LEAD"), {to, sizeof to}};
    const struct forward head = {.kind = FORWARD_LEAD, .resp = 2, .n_commands = 1};
    struct request *r = request_new(s, FORWARD_LEAD, shard->group, 2);
    forward_encode(&r->body, &head);
    forward_put_command(&r->body, args, 2);
    /* A leadership transfer to a specific server is idempotent, so the request may be
     * retried like a read. A transfer to any server (f->to is 0) is not. */
    r->reads_only = f->to.v != 0;
    task_call(s, &f->task, r);
}

/* Ends the command with the error of the first shard that could not be transferred. */
static bool refused(struct task *t)
{
    struct reply reply = {&t->answer->bytes, t->resp};

    if (t->last.outcome == ERROR_NONE) return task_pass(t);
    reply_errorf(&reply, "%s (shard %u)", error_row(t->last.outcome)->text,
                 t->last.group.v);
    return true;
}

static bool failover_step(struct server *s, struct task *t)
{
    struct failover *f = (struct failover *)(void *)t;
    struct reply reply = {&t->answer->bytes, t->resp};
    int64_t lead;

    if (t->n_calls > 0 && !f->told) {
        if (!reply_read_int(t->last.bytes, &lead) || lead <= 0) return refused(t);
        f->told = true;
        prefer(s, f, (uint32_t)lead);
        return false;
    }
    /* If f->told is set, the current shard's leadership transfer has succeeded. Move to
     * the next shard, even if the later request to record the new leader as the preferred
     * leader failed. */
    f->at += f->told;
    f->told = false;
    const struct meta_shard *shard = meta_shard_of(&s->meta, f->keyspace, f->at);
    if (shard == NULL) {
        reply_ok(&reply);
        return true;
    }
    hand_over(s, f, shard);
    return false;
}

static const struct task_kind failover = {.size = sizeof(struct failover),
                                          .step = failover_step};

void failover_begin(struct server *s, struct client_ctx *c, const struct bytes *args,
                    uint32_t n_args)
{
    const struct meta_keyspace *keyspace = meta_keyspace_named(&s->meta, args[1]);
    struct server_id to;
    bool force;
    const char *wrong = read_options(s, args, n_args, &to, &force);
    char text[ERROR_FORMAT_MAX];

    if (keyspace == NULL) {
        wrong = error_row(ERROR_NOKEYSPACE)->text;
    } else if (keyspace->policy.mode != MODE_RAFT &&
               keyspace->policy.mode != MODE_PRIMARY) {
        wrong = keyspace_error(ERROR_NEEDS_LEADER, "failover", keyspace, text);
    }
    if (wrong != NULL) {
        client_ctx_error(s, c, wrong);
        return;
    }
    check(keyspace != NULL);
    if (force) {
        force_begin(s, c, keyspace, to);
        return;
    }
    if (keyspace->policy.mode == MODE_PRIMARY &&
        keyspace->policy.failover == FAILOVER_MANUAL && to.v != 0) {
        force_move(s, c, keyspace, to);
        return;
    }
    if (!can_lead_all(s, c, keyspace, to)) return;
    struct failover *f = task_new(s, c, &failover);
    f->keyspace = keyspace->id;
    f->to = to;
    task_start(s, &f->task);
}
