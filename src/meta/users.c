/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the record of the ACL users, and evaluates changes to it. See users.h. */
#include "meta/users.h"

#include "base/hex.h"
#include "data/error_code.h"
#include "meta/record.h"

enum { HEADER_BYTES = 1 + 8 };

/* ---- reading ---- */

uint64_t meta_users_revision(struct bytes record)
{
    return record.len < HEADER_BYTES ? 0 : load_u64le(record.at + 1);
}

static struct bytes body_of(struct bytes record)
{
    if (record.len < HEADER_BYTES) return BYTES_OF("");
    return (struct bytes){record.at + HEADER_BYTES, record.len - HEADER_BYTES};
}

struct cursor meta_users_open(struct bytes record)
{
    return cursor_of(body_of(record));
}

bool meta_users_next(struct cursor *in, struct meta_user *out)
{
    return get_blob(in, &out->name) && get_u64(in, &out->created) && get_blob(in, &out->encoded);
}

bool meta_users_is_valid(struct bytes record)
{
    struct cursor in = meta_users_open(record);
    struct meta_user user;

    if (record.len == 0) return true;
    if (record.len < HEADER_BYTES || record.len > META_USERS_BYTES_MAX ||
        record.at[0] != RECORD_VERSION)
        return false;
    struct bytes previous = {0};
    for (uint32_t n = 0; cursor_remaining(&in) > 0; n++, previous = user.name) {
        if (n == META_USERS_MAX || !meta_users_next(&in, &user)) return false;
        if (acl_name_error(user.name) != NULL) return false;
        if (n > 0 && bytes_compare(previous, user.name) >= 0) return false;
    }
    return true;
}

struct acl_user *meta_users_load(struct mem *mem, struct bytes record, struct bytes name)
{
    const struct bytes rules[] = {BYTES_OF("on"), BYTES_OF("nopass"), BYTES_OF("~*"),
                                  BYTES_OF("&*"), BYTES_OF("+@all")};
    struct meta_user stored;

    for (struct cursor in = meta_users_open(record); meta_users_next(&in, &stored);)
        if (bytes_equal(stored.name, name)) return acl_user_decode(mem, name, stored.encoded);

    struct acl_user *user = acl_user_new(mem, name);
    struct buf why = buf_new(mem);
    const bool is_applied = !bytes_equal(name, META_USER_DEFAULT) ||
                            acl_user_apply_rules(user, rules, sizeof rules / sizeof *rules, &why);
    check(is_applied);
    buf_free(&why);
    return user;
}

void meta_users_put_hash_rule(struct buf *out, char sign, struct bytes password)
{
    uint8_t hash[ACL_HASH_BYTES];

    acl_password_hash(password, hash);
    buf_put_u8(out, (uint8_t)sign);
    hex_encode(out, (struct bytes){hash, sizeof hash});
}

/* ---- building the next record ---- */

struct change {
    struct mem *mem;
    struct bytes record;
    bool has_password_file;
    struct buf next; /* The new record. */
    uint32_t n_users;
    /* The reply, if the change succeeds. For ACL RESTORE, only the `n_kept` elements. */
    struct buf result;
    uint32_t n_kept;
    struct reply *reply; /* Receives an error. */
};

static void put_user(struct change *c, struct meta_user user)
{
    buf_put_blob(&c->next, user.name);
    buf_put_u64(&c->next, user.created);
    buf_put_blob(&c->next, user.encoded);
    c->n_users++;
}

/* Copies the existing users that sort before `name`. Returns true and sets `same` if the
 * next existing user has that name; that user is skipped. */
static bool copy_before(struct change *c, struct cursor *in, struct bytes name,
                        struct meta_user *same)
{
    for (struct cursor at = *in; meta_users_next(&at, same); *in = at) {
        const int order = bytes_compare(same->name, name);
        if (order > 0) return false;
        if (order == 0) {
            *in = at;
            return true;
        }
        put_user(c, *same);
    }
    return false;
}

static void copy_rest(struct change *c, struct cursor in)
{
    struct meta_user user;

    while (meta_users_next(&in, &user))
        put_user(c, user);
}

/* Adds `user` in place of the `existing` user, which may be NULL. */
static void put_in_place(struct change *c, struct meta_user user, const struct meta_user *existing)
{
    user.created = existing != NULL ? existing->created : meta_users_revision(c->record) + 1;
    put_user(c, user);
}

static bool refuse(struct change *c, const char *error)
{
    reply_error(c->reply, error);
    return false;
}

/* ---- commands ---- */

static bool set_user(struct change *c, struct bytes name, const struct bytes *rules,
                     uint32_t n_rules)
{
    if (acl_name_error(name) != NULL) {
        reply_errorf(c->reply, "ERR %s", acl_name_error(name));
        return false;
    }
    struct acl_user *user = meta_users_load(c->mem, c->record, name);
    if (user == NULL) return refuse(c, "ERR this version cannot read the stored user");

    struct buf text = buf_new(c->mem);
    const bool is_applied = acl_user_apply_rules(user, rules, n_rules, &text);
    if (is_applied) {
        struct cursor in = meta_users_open(c->record);
        struct meta_user existing;
        const bool exists = copy_before(c, &in, name, &existing);
        acl_user_encode(user, &text);
        put_in_place(c, (struct meta_user){.name = name, .encoded = buf_bytes(&text)},
                     exists ? &existing : NULL);
        copy_rest(c, in);
        reply_ok(&(struct reply){&c->result, 2});
    } else {
        reply_errorf(c->reply, "ERR %.*s", (int)text.len, (const char *)text.at);
    }
    buf_free(&text);
    acl_user_free(user);
    return is_applied;
}

static bool is_among(struct bytes name, const struct bytes *names, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (bytes_equal(name, names[i])) return true;
    return false;
}

static bool delete_users(struct change *c, const struct bytes *names, uint32_t n)
{
    struct meta_user user;
    int64_t deleted = 0;

    if (n > META_USERS_MAX) {
        reply_errorf(c->reply, "ERR too many user names: at most %d", META_USERS_MAX);
        return false;
    }
    if (is_among(META_USER_DEFAULT, names, n))
        return refuse(c, "ERR The 'default' user cannot be removed");
    for (struct cursor in = meta_users_open(c->record); meta_users_next(&in, &user);) {
        if (is_among(user.name, names, n))
            deleted++;
        else
            put_user(c, user);
    }
    reply_int(&(struct reply){&c->result, 2}, deleted);
    return true;
}

/* Returns whether the user can be decoded, and sets `is_open` to whether the user can log
 * in without a password. */
static bool inspect(struct mem *mem, struct meta_user stored, bool *is_open)
{
    struct acl_user *user = acl_user_decode(mem, stored.name, stored.encoded);

    if (user == NULL) return false;
    *is_open = user->enabled && user->nopass;
    acl_user_free(user);
    return true;
}

/* Returns whether `user` would change a user `default` that only password-file configures.
 * Such a user exists, although the record does not have it. */
static bool changes_file_default(const struct change *c, struct meta_user user)
{
    if (!c->has_password_file || !bytes_equal(user.name, META_USER_DEFAULT)) return false;

    struct acl_user *initial = meta_users_load(c->mem, BYTES_OF(""), META_USER_DEFAULT);
    struct buf encoded = buf_new(c->mem);
    acl_user_encode(initial, &encoded);
    const bool differs = !bytes_equal(user.encoded, buf_bytes(&encoded));
    buf_free(&encoded);
    acl_user_free(initial);
    return differs;
}

static void report_kept(struct change *c, struct bytes name)
{
    reply_bulk(&(struct reply){&c->result, 2}, name);
    c->n_kept++;
}

/* Adds the users of `dump`. An existing user that differs is kept unless `replace` is set.
 * A dump never opens `default` to clients without a password: the dumped cluster may have
 * protected that user with password-file, which this cluster may lack. */
static bool restore_users(struct change *c, struct bytes dump, bool replace)
{
    static const char invalid[] = "ERR the payload is not an ACL DUMP that this version "
                                  "can read; nothing was applied";
    struct cursor in = meta_users_open(c->record);
    struct meta_user user, existing;

    if (!meta_users_is_valid(dump)) return refuse(c, invalid);
    for (struct cursor from = meta_users_open(dump); meta_users_next(&from, &user);) {
        bool is_open, was_open = false;
        if (!inspect(c->mem, user, &is_open)) return refuse(c, invalid);
        const bool exists = copy_before(c, &in, user.name, &existing);
        if (!exists && !replace && changes_file_default(c, user)) {
            report_kept(c, user.name);
            continue;
        }
        const bool opens = exists && is_open && bytes_equal(user.name, META_USER_DEFAULT) &&
                           !(inspect(c->mem, existing, &was_open) && was_open);
        if (exists && (opens || !replace) && !bytes_equal(user.encoded, existing.encoded)) {
            user = existing;
            report_kept(c, user.name);
        }
        put_in_place(c, user, exists ? &existing : NULL);
    }
    copy_rest(c, in);
    return true;
}

static bool evaluate(struct change *c, const struct bytes *args, uint32_t n_args)
{
    const bool replace = n_args == 4 && bytes_equal_nocase(args[3], "replace");

    if (n_args < 3) return refuse(c, error_by_code(ERROR_SYNTAX)->text);
    if (bytes_equal_nocase(args[1], "setuser")) return set_user(c, args[2], args + 3, n_args - 3);
    if (bytes_equal_nocase(args[1], "deluser")) return delete_users(c, args + 2, n_args - 2);
    if (bytes_equal_nocase(args[1], "restore") && (n_args == 3 || replace))
        return restore_users(c, args[2], replace);
    return refuse(c, error_by_code(ERROR_SYNTAX)->text);
}

static bool fits(const struct change *c)
{
    if (c->n_users <= META_USERS_MAX && c->next.len <= META_USERS_BYTES_MAX) return true;
    reply_errorf(c->reply,
                 "ERR too many users or rules: at most %d users with %d bytes in total; "
                 "nothing was applied; delete users or shorten their rules",
                 META_USERS_MAX, META_USERS_BYTES_MAX);
    return false;
}

const char *meta_users_refusal(const struct meta *m)
{
    if (!m->founded || m->cluster.feature >= META_FEATURE_USERS) return NULL;
    return "ERR users cannot be changed yet: a server still runs a version without "
           "users, "
           "which would not enforce them; finish the upgrade first";
}

void meta_users_command(const struct meta *m, struct bytes record, bool has_password_file,
                        const struct bytes *args, uint32_t n_args, struct meta_change *out,
                        struct reply *reply)
{
    struct change c = {.mem = m->mem,
                       .record = record,
                       .has_password_file = has_password_file,
                       .next = buf_new(m->mem),
                       .result = buf_new(m->mem),
                       .reply = reply};
    const char *refusal = meta_users_refusal(m);

    buf_put_u8(&c.next, RECORD_VERSION);
    buf_put_u64(&c.next, meta_users_revision(record) + 1);
    if (refusal != NULL) {
        reply_error(reply, refusal);
    } else if (evaluate(&c, args, n_args) && fits(&c)) {
        if (!bytes_equal(body_of(buf_bytes(&c.next)), body_of(record)))
            effect_encode(out->effects,
                          &(struct effect){.kind = EFFECT_PUT,
                                           .flags = record.len == 0 ? EFFECT_CREATED : 0,
                                           .type = ITEM_STRING,
                                           .key = META_USERS_KEY,
                                           .value = buf_bytes(&c.next)});
        if (bytes_equal_nocase(args[1], "restore")) reply_array(reply, c.n_kept);
        buf_put(reply->out, c.result.at, c.result.len);
    }
    buf_free(&c.next);
    buf_free(&c.result);
}
