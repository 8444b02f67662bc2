/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and checks the commands of the change feed. */
#include "acl/check.h"
#include "base/text.h"
#include "context/users_check.h"
#include "feed/read.h"
#include "meta/former_shard.h"
#include "route/request/authorize.h"

/* In MODE multi, a feed entry's id contains a version vector and can therefore be long. */
enum { ID_BYTES_MAX = 256 << 10 };

static bool has_feed(const struct meta *m, const struct meta_keyspace *k)
{
    return policy_has_capability(&k->policy, CAPABILITY_EARLY_FEED) ||
           m->cluster.feature_level >= META_FEATURE_FULL_FEED;
}

static void reply_mode_error(struct server *s, struct client_ctx *c, struct bytes keyspace)
{
    char text[ERROR_FORMAT_MAX];
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, keyspace);

    client_reply_error(
        s, c,
        error_format(ERROR_FEED_MODE, NULL, (struct error_keyspace){k->name.at, "paxos"}, text));
}

static void list_catalog_stream(struct server *s, struct client_ctx *c, struct bytes prefixes)
{
    struct feed_name name = feed_name_for_shard(&s->meta, FEED_CATALOG_KEYSPACE,
                                                (struct group_id){META_GROUP});
    char text[FEED_NAME_MAX];

    name.prefixes = prefixes;
    if (!feed_name_is_supported(&s->meta, &name)) {
        client_reply_error_code(s, c, ERROR_FEED_VERSION);
        return;
    }
    struct reply r = immediate_reply_begin(c);
    reply_array(&r, 1);
    reply_bulk(&r, feed_name_format(&name, text));
    immediate_reply_end(s, c);
}

static void list_keyspace_streams(struct server *s, struct client_ctx *c, struct bytes keyspace,
                                  struct bytes prefixes)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, keyspace);
    char text[FEED_NAME_MAX];

    if (s->meta.cluster.feature_level < META_FEATURE_FEED || k == NULL) {
        client_reply_error_code(s, c, k == NULL ? ERROR_NOKEYSPACE : ERROR_FEED_VERSION);
        return;
    }
    if (!has_feed(&s->meta, k)) {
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
        struct feed_name name = feed_name_for_shard(&s->meta, keyspace, shard->group);
        name.prefixes = prefixes;
        reply_bulk(&(struct reply){&names, c->resp}, feed_name_format(&name, text));
    }
    struct reply r = immediate_reply_begin(c);
    reply_array(&r, n);
    buf_put(r.out, names.at, names.len);
    immediate_reply_end(s, c);
    buf_free(&names);
}

/* Parses the options of KEYSPACE FEED, and appends the text of their prefixes to `out`. */
static enum error_code parse_prefixes(const struct meta *m, const struct bytes *options,
                                      uint32_t n_words, struct buf *out)
{
    struct bytes prefixes[FEED_PREFIXES_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; i < n_words; i += 2) {
        if (i + 1 == n_words || !bytes_equal_nocase(options[i], "prefix")) return ERROR_SYNTAX;
        if (n == FEED_PREFIXES_MAX) return ERROR_FEED_PREFIXES;
        prefixes[n++] = options[i + 1];
    }
    if (n > 0 && m->cluster.feature_level < META_FEATURE_FEED_PREFIXES)
        return ERROR_FEED_PREFIX_VERSION;
    return feed_prefixes_format(out, prefixes, n) ? ERROR_NONE : ERROR_FEED_PREFIXES;
}

void feed_list_streams(struct server *s, struct client_ctx *c, const struct bytes *args,
                       uint32_t n_args)
{
    struct buf text = buf_new(s->mem);
    const enum error_code o = parse_prefixes(&s->meta, args + 3, n_args - 3, &text);
    const struct bytes prefixes = text.len > 0 ? buf_bytes(&text) : BYTES_OF("");

    if (o != ERROR_NONE)
        client_reply_error_code(s, c, o);
    else if (bytes_equal(args[2], FEED_CATALOG_KEYSPACE))
        list_catalog_stream(s, c, prefixes);
    else
        list_keyspace_streams(s, c, args[2], prefixes);
    buf_free(&text);
}

/* Returns whether the client may run the command `id`, whose name is `container` `subcommand`. */
static bool may_run(const struct client_ctx *c, enum command_id id, const char *container,
                    const char *subcommand)
{
    const struct bytes args[] = {bytes_of_str(container), bytes_of_str(subcommand),
                                 BYTES_OF("default")};
    const struct command *command = command_by_id(id);
    struct acl_denial denial;

    return !c->is_restricted || acl_check_command(c->user, ACL_ANY_DATABASE, command, args,
                                                  command_arity_ok(command, 2) ? 2 : 3, &denial);
}

uint8_t feed_denied_catalog_parts(const struct client_ctx *c)
{
    return (may_run(c, COMMAND_ACL_DUMP, "ACL", "DUMP") ? 0 : FEED_QUERY_OMITS_USERS) |
           (may_run(c, COMMAND_FUNCTION_DUMP, "FUNCTION", "DUMP") ? 0 : FEED_QUERY_OMITS_FUNCTIONS);
}

static enum error_code check_catalog_access(const struct client_ctx *c, enum feed_form form)
{
    if (form == FEED_RAW) return ERROR_FEED_RAW_MODE;
    return may_run(c, COMMAND_KEYSPACE_INFO, "KEYSPACE", "INFO") ? ERROR_NONE
                                                                 : ERROR_FEED_CATALOG_DENIED;
}

static bool may_read_keyspace(const struct client_ctx *c, struct acl_databases databases,
                              const struct command *command, struct bytes name, bool is_numbered_db)
{
    const bool has_prefix = !is_numbered_db && !bytes_equal(name, BYTES_OF("default"));

    return !c->is_restricted ||
           acl_feed_is_unfiltered(c->user, databases, command, has_prefix ? name : BYTES_OF(""));
}

enum error_code feed_resolve_stream(const struct server *s, const struct client_ctx *c,
                                    const struct command *command, struct bytes text,
                                    struct feed_name *name, const struct meta_shard **shard)
{
    if (!feed_name_parse_text(text, name)) return ERROR_FEED_MIXED;
    if (!feed_name_is_supported(&s->meta, name))
        return name->prefixes.len > 0 ? ERROR_FEED_PREFIX_VERSION : ERROR_FEED_VERSION;
    if (feed_name_is_foreign(&s->meta, name)) return ERROR_FEED_FOREIGN;
    *shard = feed_name_find_shard(&s->meta, name);
    if (*shard == NULL && !feed_name_is_logically_resharded(&s->meta, name))
        return feed_name_is_resharded(&s->meta, name) ? ERROR_FEED_RESHARDED : ERROR_FEED_UNKNOWN;
    if (feed_name_is_catalog(name)) return check_catalog_access(c, name->form);
    const struct acl_databases databases = c->is_restricted ? users_feed_databases(s, text)
                                                            : ACL_ANY_DATABASE;
    if (c->is_restricted && !acl_feed_allowed(c->user, databases, command))
        return ERROR_FEED_DATABASE;
    if (meta_shard_is_dropped(*shard))
        return may_read_keyspace(c, databases, command, name->keyspace,
                                 (*shard)->dropped.is_numbered_db)
                   ? ERROR_NONE
                   : ERROR_FEED_RAW_DENIED;
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, name->keyspace);
    if (!has_feed(&s->meta, k)) return ERROR_FEED_MODE;
    if (name->form == FEED_RAW && *shard != NULL &&
        !meta_shard_has_capability(&s->meta, *shard, CAPABILITY_RAW_FEED))
        return ERROR_FEED_RAW_MODE;
    return name->form != FEED_JSON && !may_read_keyspace(c, databases, command, name->keyspace,
                                                         k->policy.is_numbered_db)
               ? ERROR_FEED_RAW_DENIED
               : ERROR_NONE;
}

/* Parses one of the options of held.h. */
static enum error_code parse_hash_option(struct bytes name, struct bytes value,
                                         struct held_request *h)
{
    const bool wants_keys = bytes_equal_nocase(name, "keys");
    const bool is_exact = bytes_equal_nocase(name, "exacthash");
    int64_t n;

    if (bytes_equal_nocase(name, "seed")) {
        if (!parse_i64(value, &n)) return ERROR_NOT_INT;
        h->options.seed = (uint64_t)n;
        return ERROR_NONE;
    }
    if (h->output != 0) return ERROR_SYNTAX;
    if (wants_keys || bytes_equal_nocase(name, "effects")) {
        h->output = wants_keys ? HASHER_KEYS : HASHER_EFFECTS;
        h->selection = value;
        return value.len > ID_BYTES_MAX ? ERROR_SYNTAX : ERROR_NONE;
    }
    if (!is_exact && !bytes_equal_nocase(name, "hash")) return ERROR_SYNTAX;
    if (!parse_i64(value, &n) || n < 0 || n > BUCKET_BITS_MAX) return ERROR_NOT_INT;
    h->output = HASHER_RUNS;
    h->options.bits = (uint32_t)n;
    h->options.is_exact = is_exact;
    return ERROR_NONE;
}

static enum error_code parse_option(struct bytes name, struct bytes value,
                                    struct feed_read_args *call)
{
    int64_t n;

    if (bytes_equal_nocase(name, "block")) {
        if (!parse_i64(value, &call->block_ms)) return ERROR_X_BLOCK;
        return call->block_ms < 0 ? ERROR_TIMEOUT_BELOW : ERROR_NONE;
    }
    if (bytes_equal_nocase(name, "epoch")) {
        if (!parse_i64(value, &n) || n < 0 || n > UINT32_MAX) return ERROR_NOT_INT;
        call->epoch = (uint32_t)n;
        return ERROR_NONE;
    }
    if (!bytes_equal_nocase(name, "count")) return parse_hash_option(name, value, &call->hashing);
    if (!parse_i64(value, &n)) return ERROR_NOT_INT;
    call->count = n > 0 && n < UINT32_MAX ? (uint32_t)n : UINT32_MAX;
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

    if (o == ERROR_NONE && call.epoch != 0 &&
        s->meta.cluster.feature_level < META_FEATURE_FULL_FEED)
        o = ERROR_FEED_VERSION;
    for (uint32_t i = 0; o == ERROR_NONE && i < call.n_streams; i++)
        o = feed_resolve_stream(s, c, command, call.names[i], &name, &shard);
    if (o == ERROR_NONE && call.hashing.output != 0 &&
        (call.n_streams > 1 || name.form != FEED_FULL))
        o = ERROR_SYNTAX;
    if (o == ERROR_NONE && shard != NULL) keyspace_stats_of_group(s, shard->group)->feed_requests++;
    if (o == ERROR_NONE)
        feed_read_start(s, c, &call);
    else if (o == ERROR_FEED_MODE)
        reply_mode_error(s, c, name.keyspace);
    else
        client_reply_error_code(s, c, o);
}
