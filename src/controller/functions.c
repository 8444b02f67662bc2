/* SPDX-License-Identifier: Apache-2.0 */
/* Runs FUNCTION LOAD, RESTORE, DELETE and FLUSH on the server that the client is
 * connected to.
 *
 * FCALL uses the local copy of the libraries and does not contact other servers. So a
 * change is acknowledged only when the other servers have applied the change, and a
 * restarted server runs no function until it has restored its libraries. */
#include "base/mutation.h"
#include "controller/controller.h"
#include "controller/propagation.h"
#include "route/request/task.h"
#include "script/cache.h"
#include "shard/shard.h"

struct function_change {
    struct task task;
    struct propagation propagation;
};

static bool function_change_step(struct server *s, struct task *t)
{
    struct function_change *c = (struct function_change *)(void *)t;

    if (t->last_result.outcome != ERROR_NONE) return task_reply_with_last_result(t);
    /* Wait for the other servers to apply the metadata even if the reply is an error. A
     * client that receives "already exists" will go on to call the library, possibly on
     * another server. */
    if (t->deadline.ns == 0) t->deadline.ns = s->now.ns + server_request_timeout_ns(s);
    if (IS_MUTANT(s->config.mutant, function_unheard)) return task_reply_with_last_result(t);
    if (controller_meta_applied_index(s).v < t->last_result.meta_index.v ||
        !propagation_is_done(s, &c->propagation))
        return false;
    return task_reply_with_last_result(t);
}

static void free_function_change(struct server *s, struct task *t)
{
    propagation_cancel(s, &((struct function_change *)(void *)t)->propagation);
}

void functions_run_change_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                                  uint32_t n_args)
{
    static const struct task_kind kind = {
        .size = sizeof(struct function_change),
        .step = function_change_step,
        .timeout_error = "UNCERTAIN not every server has the same libraries yet; FUNCTION LIST "
                         "shows the libraries of the server that you query",
        .cleanup = free_function_change};

    /* Refuse the command until all servers support functions. A meta leader that runs an
     * older version would misread the forwarded FUNCTION command as a KEYSPACE
     * command. */
    if (s->meta.has_cluster && s->meta.cluster.feature_level < META_FEATURE_FUNCTION) {
        client_reply_error_code(s, c, ERROR_NO_FUNCTIONS);
        return;
    }
    struct task *t = task_new(s, c, &kind);
    task_submit_request(s, t, request_new_for_meta_leader(s, c->resp, args, n_args));
    task_start(s, t);
}

void functions_resume_if_current(struct server *s)
{
    if (LIKELY(!s->scripts->functions_stale)) return;

    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});
    if (meta == NULL || meta->shard == NULL || !shard_has_reapplied_log(meta->shard)) return;
    s->scripts->functions_stale = false;
    for (uint32_t i = 0; i < s->n_groups; i++)
        if (s->all_groups[i]->route->request_queues != NULL)
            group_state_schedule_retry(s, s->all_groups[i]);
}
