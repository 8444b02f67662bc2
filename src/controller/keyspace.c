/* SPDX-License-Identifier: Apache-2.0 */
/* Runs KEYSPACE CREATE, ALTER, CANCEL, DROP and SWAPDB on the server that the client is connected
 * to.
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
 * A command that starts a resharding first checks the disk space (reshard/space.h). It
 * replies when the resharding has ended, so that the client can start the next one. */
#include "controller/controller.h"
#include "controller/promotion.h"
#include "controller/propagation.h"
#include "controller/reshard/space.h"
#include "controller/warnings.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"
#include "meta/survival.h"

enum {
    /* A KEYSPACE command waits for its change to complete for this many times the request
     * timeout. */
    WAIT_TIMEOUTS = 4,
    /* Once a keyspace change is complete in this server's cluster metadata, wait at most
     * this long for the other servers to apply the change too. */
    PROPAGATION_MS = 1000,
};

struct change {
    struct task task;
    /* Id of the keyspace that is being changed, or 0 until the meta leader's reply
     * supplies the id. */
    uint32_t keyspace;
    /* Log index of the keyspace command in the meta shard. Until this server has applied
     * that index, its metadata cannot show whether the change is complete. */
    struct log_index begun;
    enum { CREATE = 1, ALTER, DROP, SWAP, CANCEL } kind;
    /* The id of the resharding that the command started, until it has ended. Else 0. */
    uint32_t resharding;
    /* The check that precedes a resharding, until the command is sent. Else NULL. */
    struct space_check *space;
    struct promotion_check promotion;
    struct warning_check warnings;
    bool is_accepted; /* The meta leader has accepted the command. */
    bool has_regions; /* The command has the REGIONS option. */
    /* Waits for the other servers to apply the completed change. */
    struct propagation propagation;
    struct instant propagation_end;
};

/* ---- detecting completion ---- */

void keyspaces_note(struct server *s, const struct effect *e)
{
    const struct bytes prefix = BYTES_OF("k/");

    if (e->kind != EFFECT_PUT || e->key.len <= prefix.len) return;
    if (memcmp(e->key.at, prefix.at, prefix.len) != 0) return;
    const struct bytes name = {e->key.at + prefix.len, e->key.len - prefix.len};
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, name);
    if (k == NULL || k->state != KEYSPACE_REFUSED) return;
    s->controller->refused[s->controller->n_refused++ % KEYSPACES_REFUSED_KEPT] =
        (struct keyspace_refused){k->id, k->n_conflicting_keys};
}

static const struct keyspace_refused *refusal_of(const struct server *s, uint32_t id)
{
    for (uint32_t i = 0; i < KEYSPACES_REFUSED_KEPT; i++)
        if (s->controller->refused[i].keyspace == id) return &s->controller->refused[i];
    return NULL;
}

static void created(struct server *s, const struct change *w, const struct meta_keyspace *k,
                    struct reply *reply)
{
    const struct keyspace_refused *refused = refusal_of(s, w->keyspace);

    if (k != NULL)
        reply_ok(reply);
    else if (refused != NULL)
        reply_errorf(reply, error_by_code(ERROR_KEYSEXIST)->text,
                     (unsigned long long)refused->keys);
    else
        reply_error(reply,
                    "UNCERTAIN the keyspace does not exist: either keys in keyspace 'default' "
                    "have its name as their prefix, or it has already been dropped");
}

static bool all_settled(const struct server *s, uint32_t keyspace)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, keyspace, i)) != NULL; i++)
        if (!shard->settled) return false;
    return true;
}

static bool all_have_heard(struct server *s, struct change *w)
{
    if (w->propagation_end.ns == 0)
        w->propagation_end.ns = s->now.ns + server_timeout_ns(s, PROPAGATION_MS, 4);
    return s->now.ns >= w->propagation_end.ns || propagation_is_done(s, &w->propagation);
}

static bool has_ended(struct server *s, struct change *w, const struct meta_keyspace *k)
{
    switch (w->kind) {
    case CREATE:
        if (k == NULL) return true;
        if (k->state == KEYSPACE_CREATING) return false;
        /* The keyspace has been created. Wait until the Raft groups of its shards have
         * started, but only until the command's timeout, because a shard may lack a
         * majority. */
        return !meta_has_unstarted_shard(&s->meta, w->keyspace) || s->now.ns >= w->task.deadline.ns;
    case ALTER:
        if (k == NULL) return true;
        /* Leaving a region can take several membership changes. */
        if (w->has_regions && meta_count_misplaced_shards(&s->meta, k) > 0) return false;
        return all_settled(s, w->keyspace) && all_have_heard(s, w);
    case DROP: return k == NULL;
    case CANCEL:
    case SWAP: return all_have_heard(s, w);
    }
    return true;
}

/* Writes an error reply and returns true if the command's resharding has been cancelled, or
 * if its result is no longer known. */
static bool has_resharding_failed(const struct server *s, const struct change *w,
                                  struct reply *reply)
{
    const struct meta_reshard *r = &s->meta.reshard;

    if (r->id != w->resharding)
        reply_error(reply, "UNCERTAIN the resharding has ended and another one has begun; "
                           "KEYSPACE INFO shows the result");
    else if (r->cancelled)
        reply_errorf(reply, "%s the resharding was cancelled, because %s; no keys were moved",
                     r->failure == RESHARD_FAILURE_NO_SPACE ? "FULL" : "ERR",
                     reshard_failure_text(r->failure));
    else
        return false;
    return true;
}

/* ---- the task ---- */

/* Sends the command to the meta leader once the disks are known to have enough space.
 * Returns true if the command has been refused instead. */
static bool check_space(struct server *s, struct change *w, struct reply *reply)
{
    const enum space_result result = space_check_step(s, w->space, reply);

    if (result != SPACE_SUFFICIENT) return result == SPACE_LACKING;
    struct request *r = w->promotion.command == NULL
                            ? space_check_request(s, w->space, w->task.resp)
                            : NULL;
    space_check_free(s, w->space);
    w->space = NULL;
    if (r == NULL) return promotion_check_step(s, &w->promotion, &w->task);
    task_call(s, &w->task, r);
    return false;
}

static bool change_step(struct server *s, struct task *t)
{
    struct change *w = (struct change *)(void *)t;
    struct reply reply = {&t->answer->bytes, 2};
    int64_t id;

    if (w->space != NULL) return check_space(s, w, &reply);
    if (w->promotion.command != NULL) return promotion_check_step(s, &w->promotion, t);
    if (w->keyspace == 0) {
        w->is_accepted = t->last.outcome == ERROR_NONE && t->last.bytes.len > 0 &&
                         t->last.bytes.at[0] != '-';
        if (!reply_read_int(t->last.bytes, &id) || id <= 0) return task_pass(t);
        w->keyspace = (uint32_t)id;
        w->resharding = (uint32_t)((uint64_t)id >> RESHARD_REPLY_SHIFT);
        w->begun = t->last.index;
        t->deadline.ns = s->now.ns + WAIT_TIMEOUTS * server_request_timeout_ns(s);
    }
    if (w->resharding != 0 && warning_check_is_ready(s, &w->warnings))
        warning_check_log(s, &w->warnings);
    const struct meta_keyspace *k = meta_keyspace(&s->meta, w->keyspace);
    if (reconcile_known(s).v < w->begun.v) return false;
    if (w->resharding != 0) {
        if (s->meta.reshard.id < w->resharding) return false;
        if (has_resharding_failed(s, w, &reply)) return true;
        if (s->meta.reshard.phase != RESHARD_IDLE) return false;
        w->resharding = 0;
    }
    if (!has_ended(s, w, k)) return false;
    if (w->kind == CREATE && k == NULL) w->is_accepted = false;
    if (w->kind == CREATE)
        created(s, w, k, &reply);
    else
        reply_ok(&reply);
    return true;
}

static void change_too_late(struct server *s, struct task *t)
{
    const struct change *w = (const struct change *)(void *)t;
    struct reply reply = {&t->answer->bytes, 2};

    (void)s;
    reply_error(&reply,
                w->resharding != 0 ? "UNCERTAIN the resharding has not finished yet; it "
                                     "continues, and KEYSPACE INFO shows its progress"
                : w->kind == ALTER
                    ? "UNCERTAIN the change is committed but not yet in effect in every shard; "
                      "it continues, and the stricter rules apply until it completes; if a "
                      "shard's voters are permanently lost, use FAILOVER ... FORCE"
                    : "UNCERTAIN not all shards confirmed the change in time; it continues, and "
                      "KEYSPACE INFO shows the result");
}

static void change_end(struct server *s, struct task *t)
{
    struct change *w = (struct change *)(void *)t;

    if (w->space != NULL) space_check_free(s, w->space);
    promotion_check_end(s, &w->promotion);
    if (w->is_accepted) warning_check_log(s, &w->warnings);
    warning_check_free(s, &w->warnings);
    propagation_close(s, &w->propagation);
}

static const struct task_kind change_kind = {
    .size = sizeof(struct change),
    .step = change_step,
    .too_late = change_too_late,
    .end = change_end,
};

void keyspace_swap(struct server *s, struct client_ctx *c, const struct meta_command *order)
{
    struct change *w = task_new(s, c, &change_kind);

    w->kind = SWAP;
    w->warnings.text = buf_new(s->mem);
    warnings_for_swapdb(&s->meta, order->databases, &w->warnings.text);
    task_call(s, &w->task, request_meta_command(s, c->resp, order));
    task_start(s, &w->task);
}

void keyspace_change(struct server *s, struct client_ctx *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args)
{
    if (warnings_dry_run(s, c, command, args, n_args)) return;

    struct change *w = task_new(s, c, &change_kind);
    warning_check_begin(s, &w->warnings, args, n_args);
    w->kind = command->id == COMMAND_KEYSPACE_CREATE   ? CREATE
              : command->id == COMMAND_KEYSPACE_DROP   ? DROP
              : command->id == COMMAND_KEYSPACE_CANCEL ? CANCEL
                                                       : ALTER;
    for (uint32_t i = 3; i < n_args; i += 2)
        w->has_regions |= bytes_equal_nocase(args[i], "regions");
    if (command->id == COMMAND_KEYSPACE_CREATE || command->id == COMMAND_KEYSPACE_ALTER)
        w->space = space_check_begin(s, args, n_args);
    const bool promotes = command->id == COMMAND_KEYSPACE_ALTER &&
                          promotion_check_begin(s, &w->promotion, c->resp, args, n_args);
    if (w->space == NULL && !promotes)
        task_call(s, &w->task, request_to_meta(s, c->resp, args, n_args));
    task_start(s, &w->task);
}
