/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and checks the commands of the change feed. */
#include "acl/check.h"
#include "base/text.h"
#include "feed/read.h"
#include "meta/record.h"
#include "route/authorize.h"

/* In MODE multi, a feed entry's id contains a version vector and can therefore be long. */
enum { ID_BYTES_MAX = 256 << 10 };

static void reply_mode_error(struct server *s, struct client_ctx *c, struct bytes keyspace)
{
    char text[ERROR_FORMAT_MAX];
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, keyspace);

    client_reply_error(
        s, c,
        error_format(ERROR_FEED_MODE, NULL, (struct error_keyspace){k->name.at, "paxos"}, text));
}

void feed_list_streams(struct server *s, struct client_ctx *c, struct bytes keyspace)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, keyspace);
    char text[FEED_NAME_MAX];

    if (s->meta.cluster.feature_level < META_FEATURE_FEED || k == NULL) {
        client_reply_error_code(s, c, k == NULL ? ERROR_NOKEYSPACE : ERROR_FEED_VERSION);
        return;
    }
    if (!policy_has_capability(&k->policy, CAPABILITY_FEED)) {
        reply_mode_error(s, c, keyspace);
        return;
    }
    /* A keyspace that is being created has no shards yet. Reply with an error, because a client
     * that got an empty list of streams would never read any changes. */
    if (meta_keyspace_shard_at(&s->meta, k->id, 0) == NULL) {
        client_reply_error_code(s, c, ERROR_CLOSED);
        return;
    }
    struct buf names = buf_new(s->mem);
    const struct meta_shard *shard;
    uint32_t n = 0;
    for (; (shard = meta_keyspace_shard_at(&s->meta, k->id, n)) != NULL; n++) {
        const struct feed_name name = feed_name_for_shard(&s->meta, keyspace, shard->group);
        reply_bulk(&(struct reply){&names, c->resp}, feed_name_format(&name, text));
    }
    struct reply r = immediate_reply_begin(c);
    reply_array(&r, n);
    buf_put(r.out, names.at, names.len);
    immediate_reply_end(s, c);
    buf_free(&names);
}

static bool may_read_keyspace(const struct client_ctx *c, const struct command *command,
                              const struct meta_keyspace *k)
{
    const bool has_prefix = k->id != KEYSPACE_DEFAULT && !k->policy.is_numbered_db;

    return !c->is_restricted ||
           acl_feed_is_unfiltered(c->user, command,
                                  has_prefix ? bytes_of_str(k->name.at) : BYTES_OF(""));
}

enum error_code feed_resolve_stream(const struct server *s, const struct client_ctx *c,
                                    const struct command *command, struct bytes text,
                                    struct feed_name *name, const struct meta_shard **shard)
{
    if (!feed_name_parse_text(text, name)) return ERROR_FEED_MIXED;
    if (s->meta.cluster.feature_level < META_FEATURE_FEED) return ERROR_FEED_VERSION;
    if (feed_name_is_foreign(&s->meta, name)) return ERROR_FEED_FOREIGN;
    *shard = feed_name_find_shard(&s->meta, name);
    if (*shard == NULL)
        return feed_name_is_resharded(&s->meta, name) ? ERROR_FEED_RESHARDED : ERROR_FEED_UNKNOWN;
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, name->keyspace);
    if (!policy_has_capability(&k->policy, CAPABILITY_FEED)) return ERROR_FEED_MODE;
    if (name->is_raw && !policy_has_capability(&k->policy, CAPABILITY_RAW_FEED))
        return ERROR_FEED_RAW_MODE;
    return name->is_raw && !may_read_keyspace(c, command, k) ? ERROR_FEED_RAW_DENIED : ERROR_NONE;
}

static enum error_code parse_option(struct bytes name, struct bytes value,
                                    struct feed_read_args *call)
{
    int64_t count;

    if (bytes_equal_nocase(name, "block")) {
        if (!parse_i64(value, &call->block_ms)) return ERROR_X_BLOCK;
        return call->block_ms < 0 ? ERROR_TIMEOUT_BELOW : ERROR_NONE;
    }
    if (!bytes_equal_nocase(name, "count")) return ERROR_SYNTAX;
    if (!parse_i64(value, &count)) return ERROR_NOT_INT;
    call->count = count > 0 && count < UINT32_MAX ? (uint32_t)count : UINT32_MAX;
    return ERROR_NONE;
}

/* Parses XREAD, whose first key is the argument `first`. */
static enum error_code parse_xread(const struct bytes *args, uint32_t n_args, uint32_t first,
                                   struct feed_read_args *call)
{
    for (uint32_t at = 1; at + 1 < first; at += 2) {
        const enum error_code o = parse_option(args[at], args[at + 1], call);
        if (o != ERROR_NONE) return o;
    }
    call->n_streams = (n_args - first) / 2;
    call->ids = call->names + call->n_streams;
    for (uint32_t i = 0; i < call->n_streams; i++)
        if (call->ids[i].len > ID_BYTES_MAX) return ERROR_FEED_ID;
    return call->n_streams > 1 && call->block_ms != FEED_BLOCK_NONE ? ERROR_FEED_BLOCK : ERROR_NONE;
}

/* Returns whether the client's user may read the feed, and replies with NOPERM if not. */
static bool check_permission(struct server *s, struct client_ctx *c, const struct command *command,
                             const struct bytes *args, uint32_t n_args)
{
    if (!c->is_restricted) return true;
    struct buf text = buf_new(s->mem);

    buf_putf(&text, "NOPERM ");
    const bool is_permitted = authorize_feed_read(s, c, command, args, n_args, &text);
    if (!is_permitted) {
        buf_put_u8(&text, 0);
        client_reply_error(s, c, (const char *)text.at);
        c->command_denied = true;
    }
    buf_free(&text);
    return is_permitted;
}

void feed_execute_command(struct server *s, struct client_ctx *c, const struct command *command,
                          const struct bytes *args, uint32_t n_args)
{
    if (!check_permission(s, c, command, args, n_args)) return;
    const uint32_t first = command_next_key(command, 0, args, n_args);
    struct feed_read_args call = {.command = command,
                                  .names = args + first,
                                  .n_streams = 1,
                                  .count = UINT32_MAX,
                                  .block_ms = FEED_BLOCK_NONE};
    enum error_code o = command->id == COMMAND_XREAD ? parse_xread(args, n_args, first, &call)
                        : n_args > first + 1         ? ERROR_SYNTAX
                                                     : ERROR_NONE;
    const struct meta_shard *shard = NULL;
    struct feed_name name = {0};

    for (uint32_t i = 0; o == ERROR_NONE && i < call.n_streams; i++)
        o = feed_resolve_stream(s, c, command, call.names[i], &name, &shard);
    if (o == ERROR_NONE && shard != NULL) keyspace_stats_of_group(s, shard->group)->feed_requests++;
    if (o == ERROR_NONE)
        feed_read_start(s, c, &call);
    else if (o == ERROR_FEED_MODE)
        reply_mode_error(s, c, name.keyspace);
    else
        client_reply_error_code(s, c, o);
}
