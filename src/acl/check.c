/* SPDX-License-Identifier: Apache-2.0 */
/* Checks commands against the selectors of a user. See check.h. */
#include "acl/check.h"

#include "acl/selector.h"
#include "data/keys/database.h"

enum {
    KEYSPACE_NAME_MAX = 64,
    QUOTED_OBJECT_MAX = 256, /* A denial's text shows at most this much of a key. */
};

struct checked_command {
    const struct command *c;
    const struct bytes *args;
    uint32_t n_args;
    uint32_t checked_key; /* The keys up to this argument are known to be permitted. */
    struct acl_databases databases;
};

/* A selector's reason for denying a command, and the argument that it failed on. */
struct selector_denial {
    struct acl_denial denial;
    uint32_t arg_index;
};

/* ---- The access that a command needs ---- */

static uint32_t access_from_key_flags(uint64_t flags)
{
    const uint32_t writes = CF_KEY_UPDATE | CF_KEY_INSERT | CF_KEY_DELETE;

    return ((flags & CF_KEY_ACCESS) ? ACL_READ : 0u) | ((flags & writes) ? ACL_WRITE : 0u);
}

static bool has_option_word(const struct checked_command *call, uint32_t from, const char *word)
{
    for (uint32_t i = from; i < call->n_args; i++)
        if (bytes_equal_nocase(call->args[i], word)) return true;
    return false;
}

/* Returns the access that the command needs to its first key, or to one of the others. */
static uint32_t required_key_access(const struct checked_command *call, bool first)
{
    return access_from_key_flags(command_key_flags(call->c, call->args, call->n_args, first));
}

uint8_t selector_grant_flags(const struct command *c)
{
    if (c->next_key != NULL || c->first_key != 1 || c->last_key != 1) return GRANT_COMMAND;
    return (uint8_t)(GRANT_COMMAND | GRANT_ONE_KEY | access_from_key_flags(c->flags));
}

uint32_t acl_keyspace_arg_index(const struct command *c, uint32_t *access)
{
    const bool reads = c->permission == NEEDS_READ_KEYSPACE;

    *access = reads ? ACL_READ : ACL_WRITE;
    if (!reads && c->permission != NEEDS_WRITE_KEYSPACE && c->permission != NEEDS_DELETE_KEYSPACE)
        return 0;
    return command_is_subcommand(c) ? 2 : 1;
}

/* Returns the access that the command needs to every key, or 0 if it needs none. */
static uint32_t required_all_keys_access(const struct checked_command *call)
{
    uint32_t access;

    if (call->c->permission == NEEDS_READ_ALL) return ACL_READ;
    if (call->c->permission == NEEDS_WRITE_ALL) return ACL_WRITE;
    if (call->c->id == COMMAND_KEYSPACE_CREATE && has_option_word(call, 3, "database"))
        return ACL_WRITE;
    const uint32_t at = acl_keyspace_arg_index(call->c, &access);
    return at != 0 && bytes_equal(call->args[at], BYTES_OF("default")) ? access : 0;
}

/* Returns the databases that the command uses without naming them. A keyspace is named without its
 * database, and SWAPDB can move it at any time, so managing a keyspace needs all databases. */
static struct acl_databases implied_databases(const struct checked_command *call)
{
    const struct command *c = call->c;
    uint32_t unused;

    if ((c->flags & (CF_SHARD | CF_WHOLE_DATABASE)) != 0 || c->first_key != 0)
        return call->databases;
    if (c->permission == NEEDS_READ_ALL || c->permission == NEEDS_WRITE_ALL ||
        acl_keyspace_arg_index(c, &unused) != 0 || c->id == COMMAND_MONITOR ||
        ((c->flags & CF_FANOUT) != 0 && (c->flags & CF_ADMIN) != 0))
        return ACL_ALL_DATABASES;
    return (c->flags & CF_WRITE) != 0 ? call->databases : ACL_ANY_DATABASE;
}

/* ---- One selector ---- */

static bool permits_command(const struct acl_selector *s, const struct checked_command *call)
{
    if (s->grants[call->c->id] != 0) return true;
    if (call->n_args < 2) return false;

    const size_t skip = strlen("+|") + strlen(call->c->name);
    const struct bytes word = call->args[1];
    for (uint32_t i = 0; i < s->n_rules; i++) {
        const struct command_rule *rule = &s->rules[i];
        if (rule->first_argument_of != call->c->id || rule->text.len != skip + word.len) continue;
        size_t n = 0;
        while (n < word.len && acl_lowercase_char(word.at[n]) == rule->text.at[skip + n])
            n++;
        if (n == word.len) return true;
    }
    return false;
}

/* Returns whether a key pattern matches "name:". To delete the keyspace's keys, the
 * pattern must also match every key that begins with "name:". */
static bool permits_keyspace(const struct acl_selector *s, const struct command *c,
                             struct bytes name, uint32_t access)
{
    uint8_t prefix[KEYSPACE_NAME_MAX + 1];

    if (name.len > KEYSPACE_NAME_MAX) return pattern_set_matches_all(&s->keys, access);
    if (name.len > 0) memcpy(prefix, name.at, name.len);
    prefix[name.len] = ':';
    if (c->permission == NEEDS_DELETE_KEYSPACE) access |= PATTERN_OPEN_ENDED;
    return pattern_set_matches(&s->keys, (struct bytes){prefix, name.len + 1}, access);
}

static bool permits_channel(const struct acl_selector *s, struct bytes channel, bool is_pattern)
{
    if (s->channels.matches_all) return true;
    if (!is_pattern) return pattern_set_matches(&s->channels, channel, 0);

    /* Every pattern begins with its own literal prefix, so a stored pattern that equals `channel`
     * is among the candidates that the index returns. */
    const struct acl_pattern *p = pattern_set_first_candidate(&s->channels, channel);
    while (p != NULL && !bytes_equal(p->text, channel))
        p = p->next_candidate;
    return p != NULL;
}

/* Returns the number of channels that the command uses. They start at args[1]. */
static uint32_t count_channels(const struct checked_command *call)
{
    const enum command_permission needs = call->c->permission;

    if (needs == NEEDS_CHANNEL) return 1;
    return needs == NEEDS_CHANNELS || needs == NEEDS_PATTERNS ? call->n_args - 1 : 0;
}

static bool deny_command(struct selector_denial *f, enum acl_reason reason, enum acl_scope scope,
                         struct bytes object, uint32_t at)
{
    *f = (struct selector_denial){{reason, object, scope}, at};
    return false;
}

/* An invalid number is permitted, because the command then fails with its own error. */
static bool permits_database_arg(const struct acl_selector *s, const struct checked_command *call,
                                 uint32_t at, struct selector_denial *f)
{
    uint8_t number;

    return database_parse_number(call->args[at], &number) != ERROR_NONE ||
           selector_covers(s, acl_database(number)) ||
           deny_command(f, ACL_DENIED_DATABASE, ACL_ONE_KEY, call->args[at], at);
}

static bool permits_databases(const struct acl_selector *s, const struct checked_command *call,
                              struct selector_denial *f)
{
    const enum command_id id = call->c->id;
    struct acl_databases used = implied_databases(call);
    uint8_t number;

    if (id == COMMAND_SELECT) return permits_database_arg(s, call, 1, f);
    if (id == COMMAND_SWAPDB)
        return database_parse_number(call->args[1], &number) != ERROR_NONE ||
               database_parse_number(call->args[2], &number) != ERROR_NONE ||
               (permits_database_arg(s, call, 1, f) && permits_database_arg(s, call, 2, f));
    if (id == COMMAND_MOVE && !permits_database_arg(s, call, 2, f)) return false;
    for (uint32_t at = 4; id == COMMAND_COPY && at < call->n_args; at++)
        if (bytes_equal_nocase(call->args[at - 1], "db") &&
            database_parse_number(call->args[at], &number) == ERROR_NONE)
            used.bits |= acl_database(number).bits;
    return selector_covers(s, used) ||
           deny_command(f, ACL_DENIED_DATABASE, ACL_ONE_KEY, bytes_of_str(call->c->name), 0);
}

static bool permits_keys(const struct acl_selector *s, const struct checked_command *call,
                         struct selector_denial *f)
{
    const struct bytes *args = call->args;
    uint32_t at = call->checked_key, access = required_key_access(call, at == 0);

    while ((at = command_next_key(call->c, at, args, call->n_args)) != 0) {
        if (!pattern_set_matches(&s->keys, args[at], access))
            return deny_command(f, ACL_DENIED_KEY, ACL_ONE_KEY, args[at], at);
        access = required_key_access(call, false);
    }
    access = required_all_keys_access(call);
    if (access != 0 && !pattern_set_matches_all(&s->keys, access))
        return deny_command(f, ACL_DENIED_KEY, ACL_ALL_KEYS, BYTES_OF("*"), 1);
    at = acl_keyspace_arg_index(call->c, &access);
    if (at != 0 && !permits_keyspace(s, call->c, args[at], access))
        return deny_command(f, ACL_DENIED_KEY, ACL_KEYSPACE, args[at], at);
    return true;
}

static bool selector_permits_call(const struct acl_selector *s, const struct checked_command *call,
                                  struct selector_denial *f)
{
    if (UNLIKELY(s->denied_databases != 0) && !permits_databases(s, call, f)) return false;
    if (!permits_command(s, call))
        return deny_command(f, ACL_DENIED_COMMAND, ACL_ONE_KEY, bytes_of_str(call->c->name), 0);
    if (!s->keys.matches_all && !permits_keys(s, call, f)) return false;

    const uint32_t n_channels = count_channels(call);
    for (uint32_t at = 1; at <= n_channels; at++)
        if (!permits_channel(s, call->args[at], call->c->permission == NEEDS_PATTERNS))
            return deny_command(f, ACL_DENIED_CHANNEL, ACL_ONE_KEY, call->args[at], at);
    return true;
}

/* ---- All selectors ---- */

/* Returns whether the selector that gave denial `a` got further than the one that gave `b`. */
static bool got_further(const struct selector_denial *a, const struct selector_denial *b)
{
    const bool b_is_database = b->denial.reason == ACL_DENIED_DATABASE;

    if ((a->denial.reason == ACL_DENIED_DATABASE) != b_is_database) return b_is_database;
    return a->arg_index > b->arg_index;
}

/* Does the work of acl_check_command(). As in Redis, the denial is that of the selector that got
 * furthest in the command. */
static NOT_INLINED bool check_selectors(const struct acl_user *user, struct acl_databases databases,
                                        const struct command *c, const struct bytes *args,
                                        uint32_t n_args, struct acl_denial *denial)
{
    const struct checked_command call = {c, args, n_args, 0, databases};
    struct selector_denial furthest = {.arg_index = 0}, f;

    for (uint32_t i = 0; i < user->n_selectors; i++) {
        if (selector_permits_call(&user->selectors[i], &call, &f)) return true;
        if (i == 0 || got_further(&f, &furthest)) furthest = f;
    }
    *denial = furthest.denial;
    return false;
}

bool acl_check_command(const struct acl_user *user, struct acl_databases databases,
                       const struct command *c, const struct bytes *args, uint32_t n_args,
                       struct acl_denial *denial)
{
    const struct acl_selector *root = &user->selectors[0];
    const uint32_t grant = root->grants[c->id];

    /* This shortcut accepts the usual case: one key and a pattern such as "orders:*". */
    if (LIKELY(grant & GRANT_ONE_KEY)) {
        const struct acl_pattern *p = pattern_set_first_candidate(&root->keys, args[1]);
        if (LIKELY(p != NULL && p->rest == REST_ANYTHING &&
                   (grant & (ACL_READ | ACL_WRITE) & ~(uint32_t)p->access) == 0 &&
                   pattern_prefix_matches(p, args[1])))
            return true;
    }
    return check_selectors(user, databases, c, args, n_args, denial);
}

bool acl_continue_check(const struct acl_user *user, struct acl_databases databases,
                        const struct command *c, const struct bytes *args, uint32_t n_args,
                        struct acl_progress *p, uint32_t n_max)
{
    struct checked_command call = {c, args, n_args, 0, databases};
    struct selector_denial unused;

    for (; !p->is_permitted && p->selector < user->n_selectors; p->selector++, p->key = 0) {
        const struct acl_selector *s = &user->selectors[p->selector];
        for (uint32_t at;
             !s->keys.matches_all && (at = command_next_key(c, p->key, args, n_args)) != 0;
             p->key = at) {
            if (n_max-- == 0) return false;
            if (!pattern_set_matches(&s->keys, args[at], required_key_access(&call, p->key == 0)))
                break;
        }
        call.checked_key = p->key;
        p->is_permitted = selector_permits_call(s, &call, &unused);
    }
    return true;
}

bool acl_check_with_key(const struct acl_user *user, struct acl_databases databases,
                        const struct command *c, const struct bytes *args, uint32_t n_args,
                        const struct bytes *key, uint32_t access)
{
    const struct checked_command call = {c, args, n_args, 0, databases};
    struct selector_denial unused;

    for (uint32_t i = 0; i < user->n_selectors; i++) {
        const struct acl_selector *s = &user->selectors[i];
        if ((key != NULL ? pattern_set_matches(&s->keys, *key, access)
                         : pattern_set_matches_all(&s->keys, access)) &&
            (user->n_selectors == 1 || selector_permits_call(s, &call, &unused)))
            return true;
    }
    return false;
}

bool acl_check_feed(const struct acl_user *user, struct acl_databases databases,
                    const struct command *c, const struct bytes *args, uint32_t n_args,
                    struct acl_denial *denial)
{
    const struct checked_command call = {c, args, n_args, 0, databases};
    const struct command *missing = c, *feed = command_by_id(COMMAND_KEYSPACE_FEED);
    bool is_database_missing = false;

    for (uint32_t i = 0; i < user->n_selectors; i++) {
        if (!permits_command(&user->selectors[i], &call)) continue;
        if (!selector_may_run(&user->selectors[i], feed))
            missing = feed;
        else if (selector_covers(&user->selectors[i], databases))
            return true;
        else
            is_database_missing = true;
    }
    *denial = is_database_missing
                  ? (struct acl_denial){ACL_DENIED_DATABASE, bytes_of_str(c->name), ACL_ONE_KEY}
                  : (struct acl_denial){ACL_DENIED_COMMAND, bytes_of_str(missing->name),
                                        missing == feed ? ACL_FEED : ACL_ONE_KEY};
    return false;
}

bool selector_may_run(const struct acl_selector *s, const struct command *c)
{
    if (c == NULL || s->grants[c->id] != 0) return true;
    for (uint32_t i = 0; i < s->n_rules; i++)
        if (s->rules[i].first_argument_of == c->id) return true;
    return false;
}

bool acl_user_may_run(const struct acl_user *user, const struct command *c)
{
    for (uint32_t i = 0; i < user->n_selectors; i++)
        if (selector_may_run(&user->selectors[i], c)) return true;
    return false;
}

bool acl_key_allowed(const struct acl_user *user, struct acl_databases databases,
                     const struct command *c, struct bytes key, uint32_t access)
{
    for (uint32_t i = 0; i < user->n_selectors; i++) {
        const struct acl_selector *s = &user->selectors[i];
        if (selector_covers(s, databases) && selector_may_run(s, c) &&
            pattern_set_matches(&s->keys, key, access))
            return true;
    }
    return false;
}

uint64_t acl_glob_match_steps(const struct acl_user *user)
{
    uint64_t steps = 0;

    for (uint32_t i = 0; i < user->n_selectors; i++) {
        const struct acl_selector *s = &user->selectors[i];
        if (s->keys.globs != NULL) steps += s->keys.globs->steps;
        if (s->channels.globs != NULL) steps += s->channels.globs->steps;
    }
    return steps;
}

bool acl_all_keys_allowed(const struct acl_user *user, const struct command *c, uint32_t access)
{
    for (uint32_t i = 0; i < user->n_selectors; i++) {
        const struct acl_selector *s = &user->selectors[i];
        if (s->denied_databases == 0 && selector_may_run(s, c) &&
            pattern_set_matches_all(&s->keys, access))
            return true;
    }
    return false;
}

static bool can_read_entire_keyspace(const struct acl_selector *s, struct bytes name)
{
    const uint32_t access = ACL_READ | PATTERN_OPEN_ENDED;
    uint8_t tagged[KEYSPACE_NAME_MAX + 2] = {'{'};

    if (pattern_set_matches_all(&s->keys, ACL_READ)) return true;
    if (name.len == 0 || name.len > KEYSPACE_NAME_MAX) return false;
    memcpy(tagged + 1, name.at, name.len);
    tagged[name.len + 1] = ':';
    return pattern_set_matches(&s->keys, (struct bytes){tagged + 1, name.len + 1}, access) &&
           pattern_set_matches(&s->keys, (struct bytes){tagged, name.len + 2}, access);
}

static bool permits_feed(const struct acl_selector *s, struct acl_databases databases,
                         const struct command *c)
{
    return selector_covers(s, databases) && selector_may_run(s, c) &&
           selector_may_run(s, command_by_id(COMMAND_KEYSPACE_FEED));
}

bool acl_feed_allowed(const struct acl_user *user, struct acl_databases databases,
                      const struct command *c)
{
    for (uint32_t i = 0; i < user->n_selectors; i++)
        if (permits_feed(&user->selectors[i], databases, c)) return true;
    return false;
}

bool acl_feed_is_unfiltered(const struct acl_user *user, struct acl_databases databases,
                            const struct command *c, struct bytes prefix)
{
    for (uint32_t i = 0; i < user->n_selectors; i++) {
        const struct acl_selector *s = &user->selectors[i];
        if (permits_feed(s, databases, c) && can_read_entire_keyspace(s, prefix)) return true;
    }
    return false;
}

bool acl_channel_allowed(const struct acl_user *user, struct bytes channel, bool is_pattern)
{
    for (uint32_t i = 0; i < user->n_selectors; i++)
        if (permits_channel(&user->selectors[i], channel, is_pattern)) return true;
    return false;
}

void acl_format_denial(const struct acl_user *user, const struct command *c,
                       const struct acl_denial *denial, bool verbose, struct buf *out)
{
    const char *name = (const char *)user->name.at;
    const char *kind = denial->reason == ACL_DENIED_CHANNEL ? "channel" : "key";
    const struct bytes object = denial->object;

    if (denial->reason == ACL_DENIED_COMMAND) {
        buf_putf(out, "User %s has no permissions to run the '%.*s' command", name, (int)object.len,
                 (const char *)object.at);
        if (denial->scope == ACL_FEED)
            buf_putf(out, "; the change feed needs +keyspace|feed and +%s in one selector",
                     c->name);
        return;
    }
    if (denial->reason == ACL_DENIED_DATABASE) {
        if (verbose)
            buf_putf(out, "User %s has no permissions to access database %.*s", name,
                     BYTES_ARGS(object));
        else
            buf_putf(out, "No permissions to access database");
        return;
    }
    if (verbose) {
        buf_putf(out, "User %s has no permissions to access the '", name);
        buf_put(out, object.at, object.len < QUOTED_OBJECT_MAX ? object.len : QUOTED_OBJECT_MAX);
        buf_putf(out, "' %s", denial->scope == ACL_KEYSPACE ? "keyspace" : kind);
    } else {
        buf_putf(out, "No permissions to access a %s", kind);
    }
    if (denial->scope == ACL_ALL_KEYS)
        buf_putf(out, "; '%s' needs access to all keys (~*)", c->name);
    else if (denial->scope == ACL_KEYSPACE)
        buf_putf(out, "; '%s' needs access to the keys of the keyspace (~NAME:*)", c->name);
}
