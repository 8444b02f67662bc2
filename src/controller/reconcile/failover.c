/* SPDX-License-Identifier: Apache-2.0 */
/* Runs FAILOVER keyspace [TO server | TO REGION region], a planned leadership transfer.
 * forced_failover.c handles FORCE, and keyspaces with FAILOVER manual.
 *
 * Any server accepts the command. That server sends a FORWARD_TRANSFER_LEADER request to the leader
 * of each shard, one shard at a time. The leader pauses writes, lets the new leader catch
 * up, and transfers leadership (RAFT_TRANSFER_TO). The old leader replies once the
 * successor is known, or when the transfer is abandoned, which loses no data.
 * route/request/leader_transfer.c describes the leader's side.
 *
 * After each transfer, META_COMMAND_PREFER pins the new leader, so that leader balancing
 * does not undo the transfer. If the meta shard has no majority, the pin fails and
 * balancing may move leadership back.
 *
 * TO REGION first makes the region the keyspace's home region (META_COMMAND_HOME), and
 * waits until the votes have moved as after a KEYSPACE ALTER. The transfers follow. They
 * pin no leader, because leader balancing keeps leadership in the home region. */

#include "base/text.h"
#include "controller/controller.h"
#include "controller/reconcile/disk_failover.h"
#include "meta/region_option.h"
#include "route/backpressure/disk_health.h"
#include "route/request/task.h"
#include "shard/keyspace_error.h"

/* FAILOVER ... TO REGION waits at most this many request timeouts for the shards to get their
 * voters in the new home region. */
enum { WAIT_TIMEOUTS = 4 };

/* Returns the server whose name or numeric id is `text`, or NULL. */
static const struct meta_server *failover_find_server(const struct server *s, struct bytes text)
{
    const struct meta_server *named = meta_server_by_name(&s->meta, text);
    int64_t id;

    if (named != NULL) return named;
    if (!parse_i64(text, &id) || id < 1 || id > UINT32_MAX) return NULL;
    return meta_server(&s->meta, (struct server_id){(uint32_t)id});
}

struct failover_options {
    struct server_id to; /* The server after TO, or 0. */
    struct bytes region; /* The region after TO REGION, or empty. */
    bool force;
};

/* Returns whether the `n` arguments after TO start with the keyword REGION. In "TO region"
 * and "TO region FORCE", that word is the name of a server if such a server exists. */
static bool starts_with_region_keyword(const struct server *s, const struct bytes *args, uint32_t n)
{
    if (!bytes_equal_nocase(args[0], "region")) return false;
    return meta_server_by_name(&s->meta, args[0]) == NULL ||
           (n > 1 && !bytes_equal_nocase(args[1], "force"));
}

/* Parses the options TO and FORCE. Returns an error text, or NULL on success. */
static const char *parse_failover_options(const struct server *s, const struct bytes *args,
                                          uint32_t n_args, struct failover_options *o)
{
    for (uint32_t i = 2; i < n_args; i++) {
        if (bytes_equal_nocase(args[i], "force")) {
            o->force = true;
            continue;
        }
        if (!bytes_equal_nocase(args[i], "to") || i + 1 == n_args)
            return error_by_code(ERROR_SYNTAX)->text;
        if (starts_with_region_keyword(s, args + i + 1, n_args - i - 1)) {
            i += 2;
            if (i == n_args || args[i].len == 0) return error_by_code(ERROR_SYNTAX)->text;
            o->region = args[i];
            continue;
        }
        const struct meta_server *server = failover_find_server(s, args[++i]);
        if (server == NULL) return "ERR no server has that name or id; see CLUSTER NODES";
        o->to = server->id;
    }
    if (o->region.len == 0) return NULL;
    if (o->to.v != 0) return error_by_code(ERROR_SYNTAX)->text;
    if (s->meta.cluster.feature_level < META_FEATURE_REGIONS)
        return "ERR TO REGION is not available until all servers run a version that "
               "supports it";
    return NULL;
}

/* Returns whether leadership of every shard can move to `to`, or to any other voter if
 * `to` is 0. If not, replies with an error. This runs before any shard is transferred. */
static bool check_can_lead_all_shards(struct server *s, struct client_ctx *c,
                                      const struct meta_keyspace *keyspace, struct server_id to)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, keyspace->id, i)) != NULL; i++) {
        const bool avoided = disk_failover_should_not_lead(
            s, server_group_state_ensure(s, shard->group), to);
        if (to.v == 0 ? shard->n_voters > 1 : meta_shard_has_voter(shard, to) && !avoided) continue;
        if (to.v == 0)
            client_reply_errorf(
                s, c, "ERR shard %u has only one voter, so leadership cannot be transferred",
                shard->group.v);
        else if (avoided)
            client_reply_errorf(s, c,
                                "ERR server '%s' cannot lead: its disk is full or does not respond",
                                meta_server_name(&s->meta, to));
        else
            client_reply_errorf(
                s, c, "ERR server '%s' is not a voter of shard %u; SHARD LIST shows the voters",
                meta_server(&s->meta, to)->name.at, shard->group.v);
        return false;
    }
    return true;
}

struct failover_task {
    struct task task;
    /* The keyspace's id, and the index within the keyspace of the next shard whose
     * leadership is transferred. */
    uint32_t keyspace, shard_index;
    struct server_id to;
    /* True if this task's last request asked the meta leader to record the shard's new leader as
     * the preferred leader. False if the last request was the leadership transfer itself. */
    bool is_pinning_leader;
    /* For TO REGION: the log index of META_COMMAND_HOME in the meta shard, and whether the shards
     * have since got their voters in the new home region. */
    struct log_index command_index;
    bool have_votes_moved;
};

static void request_preferred_leader(struct server *s, struct failover_task *f, uint32_t leader)
{
    const struct meta_command command = {
        .kind = META_COMMAND_PREFER, .group = f->task.last_result.group, .server = {leader}};

    task_submit_request(s, &f->task, request_new_meta_command(s, 2, &command));
}

static void request_leader_transfer(struct server *s, struct failover_task *f,
                                    const struct meta_shard *shard)
{
    uint8_t to[4];

    store_u32le(to, f->to.v);
    const struct bytes args[] = {BYTES_OF("LEAD"), {to, sizeof to}};
    const struct forward head = {.kind = FORWARD_TRANSFER_LEADER};
    struct request *r = request_new_command(s, shard->group, head, args, 2);
    /* A leadership transfer to a specific server is idempotent, so the request may be
     * retried like a read. A transfer to any server (f->to is 0) is not. */
    r->reads_only = f->to.v != 0;
    task_submit_request(s, &f->task, r);
}

/* Ends the command with the error of the first shard that could not be transferred. */
static bool reply_transfer_error(struct task *t)
{
    struct reply reply = {&t->reply->bytes, t->resp};

    if (t->last_result.outcome == ERROR_NONE) return task_reply_with_last_result(t);
    reply_errorf(&reply, "%s (shard %u)", error_by_code(t->last_result.outcome)->text,
                 t->last_result.group.v);
    return true;
}

static bool failover_step(struct server *s, struct task *t)
{
    struct failover_task *f = (struct failover_task *)(void *)t;
    struct reply reply = {&t->reply->bytes, t->resp};
    int64_t leader;

    if (t->n_requests > 0 && !f->is_pinning_leader) {
        if (!reply_read_int(t->last_result.bytes, &leader) || leader <= 0)
            return reply_transfer_error(t);
        f->is_pinning_leader = true;
        request_preferred_leader(s, f, (uint32_t)leader);
        return false;
    }
    /* If f->is_pinning_leader is set, the current shard's leadership transfer has succeeded. Move
     * to the next shard, even if the later request to record the new leader as the preferred leader
     * failed. */
    f->shard_index += f->is_pinning_leader;
    f->is_pinning_leader = false;
    const struct meta_shard *shard = meta_keyspace_shard_at(&s->meta, f->keyspace, f->shard_index);
    if (shard == NULL) {
        reply_ok(&reply);
        return true;
    }
    request_leader_transfer(s, f, shard);
    return false;
}

static const struct task_kind failover_task_kind = {.size = sizeof(struct failover_task),
                                                    .step = failover_step};

/* ---- TO REGION ---- */

/* Returns the voter in the home region that should lead `shard`: the preferred leader, or
 * another one if that server is down. Returns 0 if no such voter is reachable. */
static struct server_id choose_home_region_leader(const struct server *s,
                                                  const struct meta_shard *shard)
{
    const struct policy *policy = controller_shard_policy(s, shard);
    struct server_id found = {0};

    for (uint32_t i = 0; i < shard->n_voters && policy != NULL; i++) {
        const struct server_id id = shard->voters[i];
        if (regions_find_row(policy, meta_server_region(&s->meta, id)) != 0) continue;
        if (id.v != s->identity.server.v && !peer_is_reachable(s, id)) continue;
        if (found.v == 0 || disk_state_of(s, id) < disk_state_of(s, found) ||
            (id.v == shard->preferred_leader.v && disk_state_of(s, id) == DISK_OK))
            found = id;
    }
    return found;
}

static bool votes_have_moved(const struct server *s, const struct failover_task *f)
{
    const struct meta_shard *shard;

    if (controller_meta_applied_index(s).v < f->command_index.v) return false;
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, f->keyspace, i)) != NULL; i++)
        if (!shard->settled || choose_home_region_leader(s, shard).v == 0) return false;
    return true;
}

static void on_region_failover_timeout(struct server *s, struct task *t)
{
    (void)s;
    reply_error(&(struct reply){&t->reply->bytes, t->resp},
                "UNCERTAIN the home region has changed, but not every shard has a leader "
                "there yet; the failover continues, and SHARD LIST shows its progress");
}

static bool region_failover_step(struct server *s, struct task *t)
{
    struct failover_task *f = (struct failover_task *)(void *)t;
    int64_t leader;

    if (f->have_votes_moved) {
        if (!reply_read_int(t->last_result.bytes, &leader) || leader <= 0) {
            /* Reply as for a timeout. Leader balancing will retry the transfer. */
            on_region_failover_timeout(s, t);
            return true;
        }
        f->shard_index++;
    } else if (t->deadline.ns == 0) {
        if (t->last_result.bytes.len == 0 || t->last_result.bytes.at[0] == '-')
            return task_reply_with_last_result(t);
        f->command_index = t->last_result.meta_index;
        t->deadline.ns = s->now.ns + WAIT_TIMEOUTS * server_request_timeout_ns(s);
    }
    if (!f->have_votes_moved && !votes_have_moved(s, f)) return false;
    f->have_votes_moved = true;
    t->deadline.ns = 0;
    const struct meta_shard *shard = meta_keyspace_shard_at(&s->meta, f->keyspace, f->shard_index);
    if (shard == NULL) {
        reply_ok(&(struct reply){&t->reply->bytes, t->resp});
        return true;
    }
    f->to = choose_home_region_leader(s, shard);
    if (f->to.v == 0) {
        on_region_failover_timeout(s, t);
        return true;
    }
    request_leader_transfer(s, f, shard);
    return false;
}

static void start_region_failover(struct server *s, struct client_ctx *c,
                                  const struct meta_command *command)
{
    static const struct task_kind kind = {.size = sizeof(struct failover_task),
                                          .step = region_failover_step,
                                          .on_timeout = on_region_failover_timeout};
    struct failover_task *f = task_new(s, c, &kind);

    f->keyspace = command->keyspace;
    task_submit_request(s, &f->task, request_new_meta_command(s, c->resp, command));
    task_start(s, &f->task);
}

/* Returns whether REGIONS allows server `to` to vote, and replies with an error if not.
 * The planner would otherwise undo the failover. */
static bool check_region_may_lead(struct server *s, struct client_ctx *c,
                                  const struct meta_keyspace *keyspace, struct server_id to)
{
    const struct policy *p = &keyspace->policy;

    if (to.v == 0 || p->n_regions == 0 ||
        regions_row_can_vote(p, regions_find_row(p, meta_server_region(&s->meta, to))))
        return true;
    client_reply_errorf(s, c,
                        "ERR server '%s' is not in the home region '%s' of the keyspace; use "
                        "FAILOVER ... TO REGION",
                        meta_server_name(&s->meta, to), p->regions[0].name);
    return false;
}

/* ---- the command ---- */

void failover_run_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                          uint32_t n_args)
{
    const struct meta_keyspace *keyspace = meta_keyspace_by_name(&s->meta, args[1]);
    struct failover_options o = {.force = false};
    const char *error = parse_failover_options(s, args, n_args, &o);
    const struct server_id to = o.to;
    char text[ERROR_FORMAT_MAX];

    if (keyspace == NULL) {
        error = error_by_code(ERROR_NOKEYSPACE)->text;
    } else if (error == NULL && o.force && log_loss_accept(s, c, keyspace->id)) {
        return;
    } else if (!policy_has_capability(&keyspace->policy, CAPABILITY_LEADER)) {
        error = keyspace_error_format(ERROR_NEEDS_LEADER, "failover", keyspace, text);
    }
    if (error != NULL) {
        client_reply_error(s, c, error);
        return;
    }
    check(keyspace != NULL);
    if (o.region.len > 0) {
        const struct meta_command home = {.kind = META_COMMAND_HOME,
                                          .keyspace = keyspace->id,
                                          .force = o.force,
                                          .region = o.region};
        (o.force ? forced_failover_start : start_region_failover)(s, c, &home);
        return;
    }
    if (!check_region_may_lead(s, c, keyspace, to)) return;
    if (o.force || (policy_has_single_voter(&keyspace->policy) && to.v != 0)) {
        const struct meta_command command = {.kind = o.force ? META_COMMAND_FORCE
                                                             : META_COMMAND_MOVE,
                                             .keyspace = keyspace->id,
                                             .server = to};
        forced_failover_start(s, c, &command);
        return;
    }
    if (!check_can_lead_all_shards(s, c, keyspace, to)) return;
    struct failover_task *f = task_new(s, c, &failover_task_kind);
    f->keyspace = keyspace->id;
    f->to = to;
    task_start(s, &f->task);
}
