/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the permissions of restricted users. See authorize.h.
 *
 * The encoding of forward.caller is the user's name as a blob, followed by the output of
 * acl_user_encode() for the user without passwords. */
#include "route/request/authorize.h"

#include "base/hash.h"
#include "context/audit.h"
#include "context/users_check.h"
#include "route/request/request_wait.h"

enum { CACHED_USERS = 64 };

static_assert((int)ACL_DENIED_COMMAND == (int)ACL_LOG_COMMAND &&
                  (int)ACL_DENIED_KEY == (int)ACL_LOG_KEY &&
                  (int)ACL_DENIED_CHANNEL == (int)ACL_LOG_CHANNEL &&
                  (int)ACL_DENIED_DATABASE == (int)ACL_LOG_DATABASE,
              "a denial's reason is logged unchanged");

/* An ACL user, and the client that is logged in as that user. */
struct principal {
    struct caller_permissions caller; /* Must be first, because principal_of() casts to it. */
    struct server *server;
    const struct acl_user *user;
    struct acl_databases database;       /* The database in which the commands run. */
    const struct client_ctx *client_ctx; /* NULL if the client is on another server. */
    /* ---- only in a copy ---- */
    struct acl_user *own_user;
    struct principal *next;
};

struct cached_user {
    struct buf encoded;
    struct acl_user *user; /* NULL if the entry is unused. */
};

struct caller_cache {
    struct principal current; /* The user and client of the request that is being evaluated. */
    struct buf outgoing;      /* The result of caller_encode_permissions(). */
    /* A cache of decoded ACL users, indexed by a hash of their encoding. Decoding the rules costs
     * more than most commands do. */
    struct cached_user users[CACHED_USERS];
    struct principal *copies; /* The list of copies that refer to a client. */
};

/* ---- the check ---- */

/* Records a denial in the ACL log and the audit log, and appends its text to `why`. */
static void report_denial(const struct principal *p, enum acl_log_context context,
                          const struct command *command, const struct acl_denial *denial,
                          struct buf *why)
{
    static const char *const reasons[] = {[ACL_DENIED_COMMAND] = "command",
                                          [ACL_DENIED_KEY] = "key",
                                          [ACL_DENIED_CHANNEL] = "channel",
                                          [ACL_DENIED_DATABASE] = "database"};

    acl_log_add(p->server, p->client_ctx, (enum acl_log_reason)denial->reason, context,
                denial->object, p->user->name);
    audit_denial(p->server, p->user->name, p->client_ctx != NULL ? p->client_ctx->address : NULL,
                 command, reasons[denial->reason], denial->object);
    acl_format_denial(p->user, command, denial, false, why);
}

static bool is_command_permitted(const struct principal *p, enum acl_log_context context,
                                 const struct command *command, const struct bytes *args,
                                 uint32_t n_args, struct buf *why)
{
    struct acl_denial denial;

    if (users_check_permission(p->server, p->user, p->database, command, args, n_args, &denial))
        return true;
    if (why != NULL) report_denial(p, context, command, &denial, why);
    return false;
}

bool authorize_command(struct server *s, const struct client_ctx *c, uint8_t database,
                       enum acl_log_context context, const struct command *command,
                       const struct bytes *args, uint32_t n_args, struct buf *why)
{
    const struct principal p = {
        .server = s, .user = c->user, .database = acl_database(database), .client_ctx = c};

    return !c->is_restricted || is_command_permitted(&p, context, command, args, n_args, why);
}

bool authorize_feed_read(struct server *s, const struct client_ctx *c,
                         const struct command *command, const struct bytes *args, uint32_t n_args,
                         struct buf *why)
{
    const struct principal p = {.server = s, .user = c->user, .client_ctx = c};
    struct acl_denial denial;

    if (!c->is_restricted || users_check_feed(s, c->user, command, args, n_args, &denial))
        return true;
    if (why != NULL) report_denial(&p, ACL_LOG_TOPLEVEL, command, &denial, why);
    return false;
}

bool authorize_encoded_commands(struct server *s, const struct client_ctx *c, uint8_t database,
                                enum acl_log_context context, struct cursor commands,
                                struct reply *reply)
{
    struct buf why = buf_new(s->mem), scratch = buf_new(s->mem);
    bool permitted = true;

    while (permitted && cursor_remaining(&commands) > 0) {
        const struct parsed_command call = command_decode_next(&commands, &scratch);
        permitted = authorize_command(s, c, database, context, call.command, call.args, call.n_args,
                                      &why);
    }
    if (!permitted) reply_errorf(reply, "NOPERM %.*s", (int)why.len, (const char *)why.at);
    buf_free(&scratch);
    buf_free(&why);
    return permitted;
}

/* ---- requests that wait while the user changes ---- */

/* Replaces the copy of the ACL rules in the request with the current rules of the client's user. */
static void refresh_request_permissions(struct server *s, const struct client_ctx *c,
                                        struct request *r)
{
    const struct decoded_request *d = request_decode(r);
    struct forward f = d->header;
    struct buf body = buf_new(s->mem);

    if ((d->command_flags & (CF_SCRIPT | CF_KEY_PATTERNS | CF_FANOUT)) == 0) return;
    f.caller = caller_encode_permissions(s, c);
    forward_encode(&body, &f);
    forward_put_watches_and_commands(&body, &f);
    request_replace_body(r, body);
}

/* Checks one request after the client's ACL user has changed. The result means the same as that of
 * authorize_pending_requests(). */
static bool authorize_request(struct server *s, const struct client_ctx *c, struct request *r)
{
    const bool is_waiting = r->state == REQUEST_WAITING;
    struct buf error = buf_new(s->mem);

    if (!is_waiting && !(r->state == REQUEST_SENT && r->wait.has_lock_wait)) return true;
    const bool permitted = authorize_encoded_commands(
        s, c, r->database, r->kind == FORWARD_EXEC ? ACL_LOG_MULTI : ACL_LOG_TOPLEVEL,
        request_decode(r)->header.commands, &(struct reply){&error, r->resp});
    if (is_waiting && permitted)
        refresh_request_permissions(s, c, r);
    else if (is_waiting)
        request_finish_with_bytes(s, r, buf_bytes(&error));
    buf_free(&error);
    return permitted || is_waiting;
}

bool authorize_pending_requests(struct server *s, struct client_ctx *c)
{
    bool may_stay_connected = true;

    for (struct pending_reply *a = c->first_reply; a != NULL; a = a->next)
        if (a->source_request != NULL && a->source_request->kind != FORWARD_META)
            may_stay_connected &= authorize_request(s, c, a->source_request);
    return may_stay_connected;
}

/* ---- what a client may see ---- */

static bool user_may_see_key(const struct acl_user *user, struct acl_databases databases,
                             const struct command *via, struct bytes key,
                             enum key_exposure exposure)
{
    return acl_key_allowed(user, databases, via, key, exposure == EXPOSES_VALUE ? ACL_READ : 0);
}

static const struct command *command_row_or_null(enum command_id id)
{
    return id != COMMAND_NONE ? command_by_id(id) : NULL;
}

bool client_may_see_key_in(const struct client_ctx *c, struct acl_databases databases,
                           enum command_id via, struct bytes key, enum key_exposure exposure)
{
    return !c->is_restricted ||
           user_may_see_key(c->user, databases, command_row_or_null(via), key, exposure);
}

bool client_may_see_key(const struct client_ctx *c, enum command_id via, struct bytes key,
                        enum key_exposure exposure)
{
    return client_may_see_key_in(c, ACL_ALL_DATABASES, via, key, exposure);
}

bool client_may_see_all_keys(const struct client_ctx *c, enum command_id via)
{
    return !c->is_restricted || acl_all_keys_allowed(c->user, command_row_or_null(via), ACL_READ);
}

/* ---- permissions for an evaluation ---- */

static const struct principal *principal_of(const struct caller_permissions *caller)
{
    return (const struct principal *)(const void *)caller;
}

static bool principal_may_run(const struct caller_permissions *caller,
                              const struct command *command, const struct bytes *args,
                              uint32_t n_args, struct buf *why)
{
    return is_command_permitted(principal_of(caller), ACL_LOG_LUA, command, args, n_args, why);
}

static bool principal_may_see_key(const struct caller_permissions *caller,
                                  const struct command *command, struct bytes key,
                                  enum key_exposure exposure)
{
    const struct principal *p = principal_of(caller);

    return user_may_see_key(p->user, p->database, command, key, exposure);
}

static bool principal_may_read_extra_key(const struct caller_permissions *caller,
                                         const struct command_call *call, struct bytes key)
{
    const struct principal *p = principal_of(caller);

    return acl_check_with_key(p->user, p->database, call->command, call->args, call->n_args, &key,
                              ACL_READ);
}

static uint64_t principal_match_steps(const struct caller_permissions *caller)
{
    return acl_glob_match_steps(principal_of(caller)->user);
}

static const struct caller_permissions *principal_copy_new(const struct caller_permissions *caller)
{
    const struct principal *p = principal_of(caller);
    struct principal *copy = mem_alloc(p->server->mem, sizeof *copy);

    *copy = *p;
    copy->user = copy->own_user = acl_user_copy(p->user);
    if (p->client_ctx != NULL) {
        copy->next = p->server->route->callers->copies;
        p->server->route->callers->copies = copy;
    }
    return &copy->caller;
}

static void detach_copy_from_client(struct principal *copy)
{
    struct principal **link = &copy->server->route->callers->copies;

    while (*link != copy)
        link = &(*link)->next;
    *link = copy->next;
    copy->client_ctx = NULL;
}

static void principal_copy_free(const struct caller_permissions *caller)
{
    struct principal *copy = (struct principal *)(uintptr_t)caller;

    if (copy->client_ctx != NULL) detach_copy_from_client(copy);
    acl_user_free(copy->own_user);
    mem_free(copy->server->mem, copy, sizeof *copy);
}

void caller_remove_client(struct server *s, const struct client_ctx *c)
{
    if (s->route->callers == NULL) return;
    for (struct principal *copy = s->route->callers->copies; copy != NULL; copy = copy->next)
        if (copy->client_ctx == c) detach_copy_from_client(copy);
}

static struct caller_cache *get_caller_cache(struct server *s)
{
    if (s->route->callers == NULL) {
        s->route->callers = mem_alloc_zeroed(s->mem, sizeof *s->route->callers);
        s->route->callers->outgoing = buf_new(s->mem);
    }
    return s->route->callers;
}

static const struct caller_permissions *caller_for_user(struct server *s,
                                                        const struct client_ctx *c,
                                                        const struct acl_user *user,
                                                        uint8_t database)
{
    struct principal *p = &get_caller_cache(s)->current;

    *p = (struct principal){
        .caller = {principal_may_run, principal_may_see_key, principal_may_read_extra_key,
                   principal_match_steps, principal_copy_new, principal_copy_free},
        .server = s,
        .user = user,
        .database = acl_database(database),
        .client_ctx = c,
    };
    return &p->caller;
}

const struct caller_permissions *caller_of_client(struct server *s, const struct client_ctx *c)
{
    return caller_for_user(s, c, c->user, c->database);
}

struct bytes caller_encode_permissions(struct server *s, const struct client_ctx *c)
{
    if (!c->is_restricted) return (struct bytes){NULL, 0};
    struct buf *out = &get_caller_cache(s)->outgoing;
    struct acl_user without_passwords = *c->user;

    without_passwords.n_passwords = 0;
    out->len = 0;
    buf_put_blob(out, c->user->name);
    acl_user_encode(&without_passwords, out);
    return buf_bytes(out);
}

struct bytes caller_encode_key_permissions(struct server *s, const struct client_ctx *c,
                                           struct acl_databases databases,
                                           const struct command *command,
                                           const struct command *also)
{
    if (!c->is_restricted) return (struct bytes){NULL, 0};
    struct buf *out = &get_caller_cache(s)->outgoing;

    out->len = 0;
    buf_put_blob(out, c->user->name);
    acl_user_encode_keys(c->user, databases, command, also, out);
    return buf_bytes(out);
}

static void cached_user_free(struct cached_user *cached)
{
    if (cached->user == NULL) return;
    acl_user_free(cached->user);
    buf_free(&cached->encoded);
}

const struct caller_permissions *caller_decode_permissions(struct server *s,
                                                           const struct client_ctx *c,
                                                           uint8_t database, struct bytes encoded)
{
    struct cursor in = cursor_of(encoded);
    struct bytes name = BYTES_OF("");
    const bool has_name = get_blob(&in, &name);
    struct cached_user *cached = &get_caller_cache(s)->users[hash64(encoded) % CACHED_USERS];

    if (cached->user == NULL || !bytes_equal(buf_bytes(&cached->encoded), encoded)) {
        const struct bytes rules = {in.at, cursor_remaining(&in)};
        cached_user_free(cached);
        cached->user = has_name ? acl_user_decode(s->mem, name, rules) : NULL;
        if (cached->user == NULL) cached->user = acl_user_new(s->mem, name);
        cached->encoded = buf_new(s->mem);
        buf_put(&cached->encoded, encoded.at, encoded.len);
    }
    return caller_for_user(s, c, cached->user, database);
}

void caller_cache_free(struct server *s)
{
    struct caller_cache *cache = s->route->callers;

    if (cache == NULL) return;
    while (cache->copies != NULL)
        detach_copy_from_client(cache->copies);
    for (uint32_t i = 0; i < CACHED_USERS; i++)
        cached_user_free(&cache->users[i]);
    buf_free(&cache->outgoing);
    mem_free(s->mem, cache, sizeof *cache);
}
