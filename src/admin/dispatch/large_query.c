/* SPDX-License-Identifier: Apache-2.0 */
/* Executes administrative commands with very many arguments in steps. See large_query.h. */
#include "admin/dispatch/large_query.h"

#include "route/request/request_body.h"
#include "route/request/task_compute.h"

/* CONFIG GET matches each pattern against a few hundred names. */
enum { WORK_PER_PATTERN = 128, WORK_PER_KEY = 8 };

struct large_query {
    struct task task;
    struct cursor encoded;
    struct buf args;
    struct parsed_command parsed;
};

static void compute_query(void *arg)
{
    struct large_query *q = arg;
    struct parsed_command *p = &q->parsed;

    *p = command_decode_next(&q->encoded, &q->args);
    if (p->command->id == COMMAND_CONFIG_GET)
        p->n_args = 2 + admin_config_drop_redundant_patterns(
                            q->args.mem, (struct bytes *)(void *)q->args.at + 2, p->n_args - 2);
    else
        command_table_reply(TASK_REPLY(&q->task), p->command, p->args, p->n_args);
}

static bool query_step(struct server *s, struct task *t)
{
    struct large_query *q = (struct large_query *)(void *)t;
    const struct parsed_command *p = &q->parsed;

    q->args = buf_new(s->mem);
    (void)task_compute(t, compute_query, q);
    /* CONFIG GET reads all values at the same time. */
    if (p->command->id == COMMAND_CONFIG_GET && t->reply->client_ctx != NULL)
        admin_execute_command(s, t->reply->client_ctx, p->command, p->args, p->n_args,
                              TASK_REPLY(t));
    return true;
}

static void query_end(struct server *s, struct task *t)
{
    (void)s;
    buf_free(&((struct large_query *)(void *)t)->args);
}

bool large_query_start(struct server *s, struct client_ctx *c, const struct command *command,
                       const struct bytes *args, uint32_t n_args)
{
    /* Abandoning the task would run the rest of its computation in one piece. */
    static const struct task_kind kind = {.size = sizeof(struct large_query),
                                          .outlives_client = true,
                                          .step = query_step,
                                          .cleanup = query_end};
    const uint64_t work = (uint64_t)n_args *
                          (command->id == COMMAND_CONFIG_GET ? WORK_PER_PATTERN : WORK_PER_KEY);

    if (!large_query_supports(command) || !task_input_is_large(s, work)) return false;
    struct large_query *q = task_new(s, c, &kind);
    q->encoded = task_keep_command(s, &q->task, args, n_args);
    task_note_input(s, &q->task, work);
    task_start(s, &q->task);
    return true;
}
