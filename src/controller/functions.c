/* SPDX-License-Identifier: Apache-2.0 */
/* Runs FUNCTION LOAD, RESTORE, DELETE and FLUSH on the server that the client is
 * connected to.
 *
 * FCALL uses the local copy of the libraries and does not contact other servers. So a
 * change is acknowledged only when the other servers have applied the change, and a
 * restarted server runs no function until it has restored its libraries. */
#include "controller/controller.h"
#include "controller/propagation.h"
#include "script/cache.h"

struct change {
    struct task task;
    struct propagation propagation;
};

static bool change_step(struct server *s, struct task *t)
{
    struct change *c = (struct change *)(void *)t;

    if (t->last.outcome != ERROR_NONE) return task_pass(t);
    /* Wait for the other servers to apply the metadata even if the reply is an error. A
     * client that receives "already exists" will go on to call the library, possibly on
     * another server. */
    if (t->deadline.ns == 0) t->deadline.ns = s->now.ns + server_request_timeout_ns(s);
    if (s->config.mutant == MUTANT_function_unheard) return task_pass(t);
    if (reconcile_known(s).v < t->last.index.v || !propagation_is_done(s, &c->propagation))
        return false;
    return task_pass(t);
}

static void change_too_late(struct server *s, struct task *t)
{
    (void)s;
    reply_error(&(struct reply){&t->answer->bytes, t->resp},
                "UNCERTAIN not every server has the same libraries yet; FUNCTION LIST "
                "shows the libraries of the server that you query");
}

static void change_end(struct server *s, struct task *t)
{
    propagation_close(s, &((struct change *)(void *)t)->propagation);
}

void functions_change(struct server *s, struct client_ctx *c, const struct bytes *args,
                      uint32_t n_args)
{
    static const struct task_kind kind = {.size = sizeof(struct change),
                                          .step = change_step,
                                          .too_late = change_too_late,
                                          .end = change_end};

    /* Refuse the command until all servers support functions. A meta leader that runs an
     * older version would misread the forwarded FUNCTION command as a KEYSPACE
     * command. */
    if (s->meta.has_cluster && s->meta.cluster.feature_level < META_FEATURE_FUNCTION) {
        client_ctx_error_code(s, c, ERROR_NO_FUNCTIONS);
        return;
    }
    struct task *t = task_new(s, c, &kind);
    task_call(s, t, request_to_meta(s, c->resp, args, n_args));
    task_start(s, t);
}

void functions_follow(struct server *s)
{
    if (LIKELY(!s->scripts->functions_stale)) return;

    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});
    if (meta == NULL || meta->shard == NULL || !shard_has_reapplied_log(meta->shard)) return;
    s->scripts->functions_stale = false;
    for (uint32_t i = 0; i < s->n_slots; i++)
        if (s->all_groups[i]->route->request_queues != NULL) group_state_retry(s, s->all_groups[i]);
}
