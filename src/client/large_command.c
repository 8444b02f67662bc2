/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares commands with very many arguments. See large_command.h. */
#include "client/large_command.h"

#include "admin/dispatch/large_query.h"
#include "client/client.h"

/* Each function below does one step, and returns true if no work remains. */

static bool encode_args(struct large_command_progress *p, uint32_t n_args, uint32_t n_max)
{
    struct buf *out = &p->results.encoded;
    const size_t end = out->len + (size_t)n_max * REQUEST_BYTES_PER_ARG;

    if (p->n_encoded == 0) buf_put_varint(out, n_args);
    for (; p->n_encoded < n_args && n_max > 0 && out->len <= end; n_max--)
        buf_put_blob(out, p->results.args[p->n_encoded++]);
    return p->n_encoded == n_args;
}

/* Stops before the first key that request_find_shard() would refuse. */
static bool route_keys(const struct meta *m, uint8_t database, struct large_command_progress *p,
                       const struct command *command, uint32_t n_args, uint32_t n_max)
{
    const struct bytes *args = p->results.args;
    uint32_t *last = &p->results.last_routed_key;
    const struct meta_shard *shard = meta_shard_for_key(
        m, database, args[command_next_key(command, 0, args, n_args)]);

    if (p->routed_version != m->version_keyspaces) *last = 0;
    p->routed_version = m->version_keyspaces;
    for (; n_max > 0; n_max--) {
        const uint32_t at = command_next_key(command, *last, args, n_args);
        if (at == 0 || shard == NULL || args[at].len > KEY_MAX ||
            meta_shard_for_key(m, database, args[at]) != shard)
            return true;
        *last = at;
    }
    return false;
}

/* Returns whether the command's handler calls task_keep_command(). */
static bool is_kept_by_task(const struct command *command)
{
    return (command->flags & CF_SUBSCRIPTION) || command->id == COMMAND_PUBSUB_NUMSUB ||
           command->id == COMMAND_PUBSUB_SHARDNUMSUB || large_query_supports(command);
}

bool large_command_prepare(struct server *s, struct client *c, const struct command *command,
                           const struct bytes *args, uint32_t n_args)
{
    const uint32_t n_max = request_args_per_step(s);

    if (command == NULL || !command_arity_ok(command, n_args) || !c->client_ctx.authenticated)
        return true;
    const bool has_keys = (command->flags & CF_SHARD) || command->id == COMMAND_WATCH;
    if (!has_keys && !is_kept_by_task(command)) return true;
    if (c->large == NULL) {
        c->large = mem_alloc_zeroed(s->mem, sizeof *c->large);
        c->large->results.encoded = buf_new(s->mem);
    }
    struct large_command_progress *p = c->large;
    p->results.args = args;
    if (!encode_args(p, n_args, n_max) ||
        (has_keys && !route_keys(&s->meta, client_database(c), p, command, n_args, n_max)))
        return false;
    if (c->client_ctx.is_restricted &&
        !acl_continue_check(c->client_ctx.user, acl_database(client_database(c)), command, args,
                            n_args, &p->acl, n_max))
        return false;
    s->route->large_command = &p->results;
    return true;
}

void large_command_end(struct server *s, struct client *c)
{
    if (c->large == NULL) return;
    if (s->route->large_command == &c->large->results) s->route->large_command = NULL;
    buf_free(&c->large->results.encoded);
    mem_free(s->mem, c->large, sizeof *c->large);
    c->large = NULL;
}

void large_command_put(const struct server *s, struct buf *out, const struct bytes *args,
                       uint32_t n_args)
{
    struct large_command *large = route_find_large_command(s, args);

    if (large == NULL) {
        forward_put_command(out, args, n_args);
    } else if (out->len > 0) {
        buf_put(out, large->encoded.at, large->encoded.len);
    } else {
        buf_free(out);
        *out = large->encoded;
        large->encoded = buf_new(s->mem);
    }
}
