/* SPDX-License-Identifier: Apache-2.0 */
/* Runs KEYSPACE CREATE, ALTER, CANCEL and DROP, SWAPDB and MIRROR CLAIM on the server that the
 * client is connected to.
 *
 * The meta leader only starts a CREATE or DROP, and replies with the keyspace id. The
 * affected shards then close (keyspace_close.c), and the result appears in every server's
 * copy of the cluster metadata. This server watches its own copy, so the client gets the
 * result even if leaders change meanwhile.
 *
 * ALTER also waits for the other servers to apply the change, because each server
 * enforces READ and MAXLAG from its own copy. A refused CREATE is visible in the metadata
 * only for an instant, so the latest refusals are remembered in case the meta leader's
 * reply arrives later.
 *
 * A command that starts a resharding must first pass a check (reshard/move_check.h). It replies
 * when the resharding has ended, so that the client can start the next one. */
#include "controller/controller.h"
#include "controller/promotion.h"
#include "controller/propagation.h"
#include "controller/reconcile/warnings.h"
#include "controller/reshard/control.h"
#include "controller/reshard/move_check.h"
#include "meta/mirror_claim.h"
#include "meta/record.h"
#include "meta/reshard_change.h"
#include "meta/survival.h"
#include "route/request/authorize.h"

enum {
    /* A KEYSPACE command waits for its change to complete for this many times the request
     * timeout. */
    WAIT_TIMEOUTS = 4,
    /* Once a keyspace change is complete in this server's cluster metadata, wait at most
     * this long for the other servers to apply the change too. */
    PROPAGATION_MS = 1000,
};

struct keyspace_change_task {
    struct task task;
    /* Id of the keyspace that is being changed, or 0 until the meta leader's reply
     * supplies the id. */
    uint32_t keyspace;
    /* Log index of the keyspace command in the meta shard. Until this server has applied
     * that index, its metadata cannot show whether the change is complete. */
    struct log_index command_index;
    enum { CREATE = 1, ALTER, DROP, SWAP, CANCEL, CLAIM } kind;
    /* The id of the resharding that the command started, until it has ended. Else 0. */
    uint32_t reshard_id;
    /* The check before a resharding. NULL if there is none, or once the command has been sent. */
    struct move_check *move;
    struct promotion_check promotion;
    struct warning_check warnings;
    bool is_accepted;      /* The meta leader has accepted the command. */
    struct meta_text name; /* The name of the keyspace that CREATE asks for. */
    bool has_regions;      /* The command has the REGIONS option. */
    /* Waits for the other servers to apply the completed change. */
    struct propagation propagation;
    struct instant propagation_deadline;
};

/* ---- detecting completion ---- */

void keyspace_record_refused_create(struct server *s, const struct effect *e)
{
    struct bytes name = e->key;

    if (e->kind != EFFECT_PUT || !bytes_skip_prefix(&name, "k/")) return;
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, name);
    if (k == NULL || k->state != KEYSPACE_REFUSED) return;
    s->controller->refused_keyspaces[s->controller->n_refused_keyspaces++ % REFUSED_KEYSPACES_MAX] =
        (struct refused_keyspace){k->id, k->n_conflicting_keys};
}

static const struct refused_keyspace *find_refused_create(const struct server *s, uint32_t id)
{
    for (uint32_t i = 0; i < REFUSED_KEYSPACES_MAX; i++)
        if (s->controller->refused_keyspaces[i].keyspace == id)
            return &s->controller->refused_keyspaces[i];
    return NULL;
}

static void reply_create_result(struct server *s, const struct keyspace_change_task *change,
                                const struct meta_keyspace *k, struct reply *reply)
{
    const struct refused_keyspace *refused = find_refused_create(s, change->keyspace);

    if (k != NULL)
        reply_ok(reply);
    else if (refused != NULL)
        reply_errorf(reply, error_by_code(ERROR_KEYSEXIST)->text,
                     (unsigned long long)refused->n_conflicting_keys);
    else
        reply_error(reply,
                    "UNCERTAIN the keyspace does not exist: either keys in keyspace 'default' "
                    "have its name as their prefix, or it has already been dropped");
}

static bool has_change_propagated(struct server *s, struct keyspace_change_task *change)
{
    if (change->propagation_deadline.ns == 0)
        change->propagation_deadline.ns = s->now.ns + server_timeout_ns(s, PROPAGATION_MS, 4);
    return s->now.ns >= change->propagation_deadline.ns ||
           propagation_is_done(s, &change->propagation);
}

static bool is_change_complete(struct server *s, struct keyspace_change_task *change,
                               const struct meta_keyspace *k)
{
    switch (change->kind) {
    case CREATE:
        if (k == NULL) return true;
        if (k->state == KEYSPACE_CREATING) return false;
        /* The keyspace has been created. Wait until the Raft groups of its shards have
         * started, but only until the command's timeout, because a shard may lack a
         * majority. */
        return !meta_has_unstarted_shard(&s->meta, change->keyspace) ||
               s->now.ns >= change->task.deadline.ns;
    case ALTER:
        if (k == NULL) return true;
        /* Leaving a region can take several membership changes. */
        if (change->has_regions && meta_count_misplaced_shards(&s->meta, k) > 0) return false;
        return meta_count_unsettled_shards(&s->meta, change->keyspace) == 0 &&
               has_change_propagated(s, change);
    case CLAIM:
        if (k == NULL || !k->policy.mirror) return true;
        return meta_usable_import_token(&s->meta, k) != 0 && has_change_propagated(s, change);
    case DROP: return k == NULL;
    case CANCEL:
    case SWAP: return has_change_propagated(s, change);
    }
    return true;
}

/* Writes an error reply and returns true if the command's resharding has been cancelled, or
 * if its result is no longer known. */
static bool reply_if_resharding_failed(const struct server *s,
                                       const struct keyspace_change_task *change,
                                       struct reply *reply)
{
    const struct meta_reshard *r = &s->meta.reshard;
    const struct client_ctx *c = change->task.reply->client_ctx;
    const struct viewer viewer = c != NULL ? client_viewer(c, COMMAND_NONE) : VIEWER_PUBLIC;
    char cause[RESHARD_CAUSE_TEXT_MAX];

    if (r->id != change->reshard_id)
        reply_error(reply, "UNCERTAIN the resharding has ended and another one has begun; "
                           "KEYSPACE INFO shows the result");
    else if (r->cancelled)
        reply_errorf(reply, "%s the resharding was cancelled, because %s; no keys were moved",
                     r->failure == RESHARD_FAILURE_NO_SPACE ? "FULL" : "ERR",
                     reshard_format_cause(r, viewer, cause));
    else
        return false;
    return true;
}

/* ---- the task ---- */

/* Sends the command to the meta leader once the resharding has been admitted. Returns true if the
 * command has been refused instead. */
static bool submit_after_move_check(struct server *s, struct keyspace_change_task *change,
                                    struct reply *reply)
{
    if (!move_check_step(s, change->move, change->task.reply->client_ctx)) return false;
    if (move_check_reply_if_refused(change->move, reply)) return true;
    move_check_append_warnings(change->move, &change->warnings.text);
    struct request *r = change->promotion.command == NULL
                            ? move_check_new_request(s, change->move, change->task.resp)
                            : NULL;
    move_check_free(s, change->move);
    change->move = NULL;
    if (r == NULL) return promotion_check_step(s, &change->promotion, &change->task);
    task_submit_request(s, &change->task, r);
    return false;
}

/* The meta leader also replies "already exists" while an earlier CREATE is running. The client
 * would then write its keys to `default`. So the reply waits for the result of that CREATE. */
static bool reply_to_duplicate_create(struct server *s, struct keyspace_change_task *change,
                                      struct reply *reply)
{
    struct task *t = &change->task;
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, bytes_of_str(change->name.at));

    if (t->deadline.ns == 0) {
        t->deadline.ns = s->now.ns + WAIT_TIMEOUTS * server_request_timeout_ns(s);
        change->propagation_deadline.ns = s->now.ns + server_timeout_ns(s, PROPAGATION_MS, 4);
    }
    /* This server may not have applied the earlier CREATE yet. */
    if (k == NULL ? s->now.ns < change->propagation_deadline.ns : k->state == KEYSPACE_CREATING)
        return false;
    if (k != NULL) return task_reply_with_last_result(t);
    reply_errorf(reply,
                 "TRYAGAIN another command was creating keyspace '%s', but this server "
                 "does not have that keyspace; send the command again",
                 change->name.at);
    return true;
}

static bool is_duplicate_create(const struct keyspace_change_task *change)
{
    const struct bytes got = change->task.last_result.bytes, end = BYTES_OF("' already exists\r\n");

    return change->kind == CREATE && change->task.last_result.outcome == ERROR_NONE &&
           got.len > end.len && memcmp(got.at + got.len - end.len, end.at, end.len) == 0;
}

static bool keyspace_change_step(struct server *s, struct task *t)
{
    struct keyspace_change_task *change = (struct keyspace_change_task *)(void *)t;
    struct reply reply = {&t->reply->bytes, 2};
    int64_t id;

    if (change->move != NULL) return submit_after_move_check(s, change, &reply);
    if (change->promotion.command != NULL) return promotion_check_step(s, &change->promotion, t);
    if (change->keyspace == 0) {
        if (is_duplicate_create(change)) return reply_to_duplicate_create(s, change, &reply);
        change->is_accepted = t->last_result.outcome == ERROR_NONE &&
                              t->last_result.bytes.len > 0 && t->last_result.bytes.at[0] != '-';
        if (!reply_read_int(t->last_result.bytes, &id) || id <= 0)
            return task_reply_with_last_result(t);
        change->keyspace = (uint32_t)id;
        change->reshard_id = (uint32_t)((uint64_t)id >> RESHARD_REPLY_SHIFT);
        change->command_index = t->last_result.meta_index;
        t->deadline.ns = s->now.ns + WAIT_TIMEOUTS * server_request_timeout_ns(s);
    }
    if (change->reshard_id != 0 && warning_check_is_ready(s, &change->warnings))
        warning_check_log(s, &change->warnings);
    const struct meta_keyspace *k = meta_keyspace(&s->meta, change->keyspace);
    if (controller_meta_applied_index(s).v < change->command_index.v) return false;
    if (change->reshard_id != 0) {
        if (s->meta.reshard.id < change->reshard_id) return false;
        if (reply_if_resharding_failed(s, change, &reply)) return true;
        if (s->meta.reshard.phase != RESHARD_IDLE) return false;
        change->reshard_id = 0;
    }
    if (!is_change_complete(s, change, k)) return false;
    if (change->kind == CREATE && k == NULL) change->is_accepted = false;
    if (change->kind == CREATE)
        reply_create_result(s, change, k, &reply);
    else if (change->kind == CLAIM && (k == NULL || !k->policy.mirror))
        return task_fail(t, ERROR_NOT_MIRROR);
    else if (change->kind == CLAIM)
        reply_int(&reply, (int64_t)meta_usable_import_token(&s->meta, k));
    else
        reply_ok(&reply);
    return true;
}

static void on_keyspace_change_timeout(struct server *s, struct task *t)
{
    const struct keyspace_change_task *change = (const struct keyspace_change_task *)(void *)t;
    struct reply reply = {&t->reply->bytes, 2};

    (void)s;
    reply_error(&reply,
                change->reshard_id != 0 ? "UNCERTAIN the resharding has not finished yet; it "
                                          "continues, and KEYSPACE INFO shows its progress"
                : change->kind == ALTER
                    ? "UNCERTAIN the change is committed but not yet in effect in every shard; "
                      "it continues, and the stricter rules apply until it completes; if a "
                      "shard's voters are permanently lost, use FAILOVER ... FORCE"
                    : "UNCERTAIN not all shards confirmed the change in time; it continues, and "
                      "KEYSPACE INFO shows the result");
}

static void finish_keyspace_change(struct server *s, struct task *t)
{
    struct keyspace_change_task *change = (struct keyspace_change_task *)(void *)t;

    if (change->move != NULL) move_check_free(s, change->move);
    promotion_check_free(s, &change->promotion);
    if (change->is_accepted) warning_check_log(s, &change->warnings);
    warning_check_free(s, &change->warnings);
    propagation_cancel(s, &change->propagation);
}

static const struct task_kind keyspace_change_kind = {
    .size = sizeof(struct keyspace_change_task),
    .step = keyspace_change_step,
    .on_timeout = on_keyspace_change_timeout,
    .cleanup = finish_keyspace_change,
};

void keyspace_run_swapdb(struct server *s, struct client_ctx *c, const struct meta_command *swap)
{
    struct keyspace_change_task *change = task_new(s, c, &keyspace_change_kind);

    change->kind = SWAP;
    change->warnings.text = buf_new(s->mem);
    warnings_for_swapdb(&s->meta, swap->databases, &change->warnings.text);
    task_submit_request(s, &change->task, request_new_meta_command(s, c->resp, swap));
    task_start(s, &change->task);
}

void keyspace_run_claim(struct server *s, struct client_ctx *c, const struct bytes *args)
{
    if (!c->is_importing || s->meta.cluster.feature_level < META_FEATURE_STANDBY) {
        client_reply_error_code(s, c, c->is_importing ? ERROR_IMPORT_VERSION : ERROR_NOT_IMPORT);
        return;
    }
    struct keyspace_change_task *change = task_new(s, c, &keyspace_change_kind);
    change->kind = CLAIM;
    change->warnings.text = buf_new(s->mem);
    task_submit_request(s, &change->task, request_new_for_meta_leader(s, c->resp, args, 3));
    task_start(s, &change->task);
}

void keyspace_run_change_command(struct server *s, struct client_ctx *c,
                                 const struct command *command, const struct bytes *args,
                                 uint32_t n_args)
{
    if (warnings_handle_dry_run(s, c, command, args, n_args)) return;

    struct keyspace_change_task *change = task_new(s, c, &keyspace_change_kind);
    warning_check_begin(s, &change->warnings, args, n_args);
    change->kind = command->id == COMMAND_KEYSPACE_CREATE   ? CREATE
                   : command->id == COMMAND_KEYSPACE_DROP   ? DROP
                   : command->id == COMMAND_KEYSPACE_CANCEL ? CANCEL
                                                            : ALTER;
    if (change->kind == CREATE && meta_name_is_valid(args[2]))
        meta_text_set(&change->name, args[2]);
    for (uint32_t i = 3; i < n_args; i += 2)
        change->has_regions |= bytes_equal_nocase(args[i], "regions");
    if (command->id == COMMAND_KEYSPACE_CREATE || command->id == COMMAND_KEYSPACE_ALTER)
        change->move = move_check_begin(s, args, n_args, false);
    const bool promotes = command->id == COMMAND_KEYSPACE_ALTER &&
                          promotion_check_begin(s, &change->promotion, c->resp, args, n_args);
    if (change->move == NULL && !promotes)
        task_submit_request(s, &change->task,
                            request_new_for_meta_leader(s, c->resp, args, n_args));
    task_start(s, &change->task);
}
