/* SPDX-License-Identifier: Apache-2.0 */
/* Runs ACL SETUSER, DELUSER, DUMP and RESTORE, and CONFIG SET requirepass, on the server
 * that the client is connected to. A command has these steps:
 *
 *    1  Ask the meta leader for its log position, and wait until this server has applied
 *       that position. Without a quorum the command fails here, so nothing is applied.
 *    2  Evaluate the command against the local record, and discard the result. An invalid
 *       command ends here. It may contain a mistyped password, which must not be sent on.
 *    3  Replace the passwords with their hashes, and send the command to the meta leader.
 *    4  Wait until this server and every server that replies enforce the change. */
#include "base/mutation.h"
#include "client/auth.h"
#include "context/users.h"
#include "controller/controller.h"
#include "controller/meta_position.h"
#include "controller/propagation.h"
#include "meta/users.h"
#include "route/request/task.h"

/* The maximum total size of a command's arguments, including their struct bytes. */
enum { COMMAND_BYTES_MAX = 2 * META_USERS_BYTES_MAX };

struct user_command {
    struct task task;
    struct propagation propagation;
};

static bool is_subcommand(const struct bytes *args, const char *name)
{
    return bytes_equal_nocase(args[1], name);
}

static bool has_plaintext_password(struct bytes rule)
{
    return rule.len > 0 && (rule.at[0] == '>' || rule.at[0] == '<');
}

/* Returns the request for the meta leader, in which hashes replace the passwords. */
static struct request *new_request_with_hashes(struct server *s, const struct user_command *u)
{
    enum { HASH_RULE_BYTES = 1 + 2 * ACL_HASH_BYTES };
    struct bytes *args = mem_alloc(s->mem, u->task.n_args * sizeof *args);
    struct buf hashes = buf_new(s->mem);

    /* The buffer must not move, because the arguments point into it. */
    buf_reserve(&hashes, (size_t)u->task.n_args * HASH_RULE_BYTES + 1);
    for (uint32_t i = 0; i < u->task.n_args; i++) {
        const struct bytes rule = args[i] = u->task.args[i];
        if (i < 3 || !is_subcommand(u->task.args, "setuser") || !has_plaintext_password(rule))
            continue;
        args[i] = (struct bytes){hashes.at + hashes.len, HASH_RULE_BYTES};
        meta_users_put_hash_rule(&hashes, rule.at[0] == '>' ? '#' : '!',
                                 (struct bytes){rule.at + 1, rule.len - 1});
    }
    struct request *r = request_new_for_meta_leader(s, u->task.resp, args, u->task.n_args);
    buf_free(&hashes);
    mem_free(s->mem, args, u->task.n_args * sizeof *args);
    return r;
}

/* Returns whether the command would succeed. If not, the task's reply is the error. */
static bool validate_user_command(struct server *s, struct user_command *u)
{
    struct buf effects = buf_new(s->mem), *out = &u->task.reply->bytes;

    meta_eval_acl_command(&s->meta, buf_bytes(&s->users->committed), s->config.password.len > 0,
                          u->task.args, u->task.n_args, &(struct meta_change){&effects},
                          &(struct reply){out, u->task.resp});
    buf_free(&effects);
    if (out->at[0] == '-') return false;
    out->len = 0;
    return true;
}

static bool continue_after_meta_position(struct server *s, struct user_command *u)
{
    struct task *t = &u->task;

    if (t->last_result.outcome != ERROR_NONE || t->last_result.seen.index.v == 0)
        return task_fail(t, ERROR_NOQUORUM);
    t->deadline = t->last_result.deadline;
    if (controller_meta_applied_index(s).v < t->last_result.seen.index.v ||
        s->controller->needs_meta_rebuild)
        return false;
    if (is_subcommand(u->task.args, "dump")) {
        reply_bulk(TASK_REPLY(t), buf_bytes(&s->users->committed));
        return true;
    }
    if (!validate_user_command(s, u)) return true;
    t->deadline.ns = 0;
    task_submit_request(s, t, new_request_with_hashes(s, u));
    return false;
}

static bool continue_after_user_change(struct server *s, struct user_command *u)
{
    struct task *t = &u->task;

    if (t->last_result.outcome == ERROR_NOLEADER) return task_fail(t, ERROR_NOQUORUM);
    if (t->last_result.outcome != ERROR_NONE || IS_MUTANT(s->config.mutant, users_unconfirmed))
        return task_reply_with_last_result(t);
    if (t->deadline.ns == 0) t->deadline.ns = s->now.ns + 2 * server_request_timeout_ns(s);
    if (controller_meta_applied_index(s).v < t->last_result.meta_index.v) return false;
    if (u->propagation.index.v == 0) u->propagation.index = controller_meta_applied_index(s);
    if (s->users->enforced_index.v < u->propagation.index.v) return false;
    if (propagation_is_done(s, &u->propagation)) return task_reply_with_last_result(t);
    if (u->propagation.next_poll_at.ns > s->now.ns)
        task_schedule_wakeup(s, u->propagation.next_poll_at);
    return false;
}

static bool user_command_step(struct server *s, struct task *t)
{
    struct user_command *u = (struct user_command *)(void *)t;

    return t->n_requests == 1 ? continue_after_meta_position(s, u)
                              : continue_after_user_change(s, u);
}

static void on_user_command_timeout(struct server *s, struct task *t)
{
    (void)s;
    if (t->n_requests == 1)
        (void)task_fail(t, ERROR_NOQUORUM);
    else
        reply_error(TASK_REPLY(t),
                    "UNCERTAIN the change is saved, but not every reachable server "
                    "enforces it yet; ACL LIST shows the users of the server that you query");
}

static void user_command_cleanup(struct server *s, struct task *t)
{
    struct user_command *u = (struct user_command *)(void *)t;
    struct client *c = client_of_ctx(t->reply->client_ctx);

    if (c != NULL) c->login.changes_users = false;
    propagation_cancel(s, &u->propagation);
}

static bool changes_passwords(struct bytes rule)
{
    return has_plaintext_password(rule) ||
           (rule.len > 0 && (rule.at[0] == '#' || rule.at[0] == '!')) ||
           bytes_equal_nocase(rule, "nopass") || bytes_equal_nocase(rule, "resetpass");
}

/* Returns the error for a command that cannot start, or NULL. */
static const char *check_user_command(const struct server *s, const struct bytes *args,
                                      uint32_t n_args)
{
    size_t bytes = n_args * sizeof *args;

    for (uint32_t i = 0; i < n_args; i++)
        bytes += args[i].len;
    if (bytes > COMMAND_BYTES_MAX)
        return "ERR the command is too large: the rules of all users may have at most 2 "
               "MiB";
    if (s->config.password.len > 0 && is_subcommand(args, "setuser") &&
        bytes_equal(args[2], META_USER_DEFAULT))
        for (uint32_t i = 3; i < n_args; i++)
            if (changes_passwords(args[i]))
                return "ERR the passwords of the user 'default' come from password-file; "
                       "change that file, or create another user";
    return meta_users_unsupported_error(&s->meta);
}

static void start_user_command(struct server *s, struct client *c, const struct bytes *args,
                               uint32_t n_args)
{
    /* The task outlives its client, so that a change is not lost if the client sends the
     * command and disconnects. */
    static const struct task_kind kind = {.size = sizeof(struct user_command),
                                          .outlives_client = true,
                                          .step = user_command_step,
                                          .on_timeout = on_user_command_timeout,
                                          .cleanup = user_command_cleanup};
    const char *refusal = check_user_command(s, args, n_args);

    if (refusal != NULL) {
        client_reply_error(s, &c->client_ctx, refusal);
        return;
    }
    struct user_command *u = task_new(s, &c->client_ctx, &kind);
    task_keep_args(&u->task, args, n_args);
    c->login.changes_users = true;
    task_submit_request(s, &u->task, meta_position_request(s));
    task_start(s, &u->task);
}

void users_change_command(struct server *s, struct client *c, const struct command *command,
                          const struct bytes *args, uint32_t n_args)
{
    (void)command;
    /* A cluster that cannot store users has none, and its backups must keep working. */
    if (is_subcommand(args, "dump") && meta_users_unsupported_error(&s->meta) != NULL) {
        struct reply r = immediate_reply_begin(&c->client_ctx);
        reply_bulk_str(&r, "");
        immediate_reply_end(s, &c->client_ctx);
        return;
    }
    start_user_command(s, c, args, n_args);
}

bool users_set_requirepass(struct server *s, struct client *c, const struct bytes *args,
                           uint32_t n_args)
{
    bool is_named = false;

    for (uint32_t i = 2; i + 1 < n_args; i += 2)
        is_named |= bytes_equal_nocase(args[i], "requirepass");
    if (!is_named) return false;
    if (n_args != 4) {
        client_reply_error(s, &c->client_ctx,
                           "ERR CONFIG SET failed (possibly related to argument "
                           "'requirepass') - the password applies to the whole cluster, so "
                           "set it in a command of its own");
        return true;
    }
    /* Some tools write back the values of CONFIG GET, which shows a placeholder for the password.
     * That must neither fail nor make the placeholder the password. */
    const bool is_placeholder = bytes_equal(args[3], BYTES_OF(USERS_HIDDEN_PASSWORD));
    if (is_placeholder && !users_default(s)->nopass) {
        client_reply_simple(s, &c->client_ctx, "OK");
        return true;
    }
    if (is_placeholder) {
        client_reply_error(s, &c->client_ctx,
                           "ERR " USERS_HIDDEN_PASSWORD " is the text that CONFIG GET shows "
                           "instead of a password; give the password itself");
        return true;
    }
    struct buf rule = buf_new(s->mem);
    if (args[3].len > 0)
        meta_users_put_hash_rule(&rule, '#', args[3]);
    else
        buf_putf(&rule, "nopass");
    const struct bytes setuser[] = {BYTES_OF("ACL"), BYTES_OF("SETUSER"), META_USER_DEFAULT,
                                    BYTES_OF("resetpass"), buf_bytes(&rule)};
    start_user_command(s, c, setuser, sizeof setuser / sizeof *setuser);
    buf_free(&rule);
    return true;
}
