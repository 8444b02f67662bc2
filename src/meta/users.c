/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the record of the ACL users, and evaluates changes to it. See users.h. */
#include "meta/users.h"

#include "base/hex.h"
#include "data/category.h"
#include "data/error_code.h"
#include "meta/record.h"

enum { HEADER_BYTES = 1 + 8 };

/* ---- reading ---- */

uint64_t meta_users_revision(struct bytes record)
{
    return record.len < HEADER_BYTES ? 0 : load_u64le(record.at + 1);
}

static struct bytes users_record_body(struct bytes record)
{
    if (record.len < HEADER_BYTES) return BYTES_OF("");
    return (struct bytes){record.at + HEADER_BYTES, record.len - HEADER_BYTES};
}

struct cursor meta_users_cursor(struct bytes record)
{
    return cursor_of(users_record_body(record));
}

bool meta_users_next(struct cursor *in, struct meta_user *out)
{
    return get_blob(in, &out->name) && get_u64(in, &out->created_revision) &&
           get_blob(in, &out->encoded);
}

bool meta_users_find(struct bytes record, struct bytes name, struct meta_user *out)
{
    for (struct cursor in = meta_users_cursor(record); meta_users_next(&in, out);)
        if (bytes_equal(out->name, name)) return true;
    return false;
}

bool meta_users_is_valid(struct bytes record)
{
    struct cursor in = meta_users_cursor(record);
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

struct acl_user *meta_users_load_user(struct mem *mem, struct bytes record, struct bytes name)
{
    const struct bytes rules[] = {BYTES_OF("on"), BYTES_OF("nopass"), BYTES_OF("~*"),
                                  BYTES_OF("&*"), BYTES_OF("+@all")};
    struct meta_user stored;

    if (meta_users_find(record, name, &stored)) return acl_user_decode(mem, name, stored.encoded);

    struct acl_user *user = acl_user_new(mem, name);
    struct buf error_text = buf_new(mem);
    const bool is_applied = !bytes_equal(name, META_USER_DEFAULT) ||
                            acl_user_apply_rules(user, rules, sizeof rules / sizeof *rules,
                                                 &error_text);
    check(is_applied);
    buf_free(&error_text);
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

struct users_change {
    struct mem *mem;
    struct bytes record;
    bool has_password_file;
    struct buf new_record;
    uint32_t n_users;
    /* The reply to send if the change succeeds. For ACL RESTORE, this holds the `n_retained`
     * elements of the reply without the array header. */
    struct buf result;
    uint32_t n_retained;
    struct reply *reply; /* Receives an error. */
};

static void append_user(struct users_change *c, struct meta_user user)
{
    buf_put_blob(&c->new_record, user.name);
    buf_put_u64(&c->new_record, user.created_revision);
    buf_put_blob(&c->new_record, user.encoded);
    c->n_users++;
}

/* Copies the existing users that sort before `name`. Returns true and sets `same` if the
 * next existing user has that name; that user is skipped. */
static bool copy_users_before(struct users_change *c, struct cursor *in, struct bytes name,
                              struct meta_user *same)
{
    for (struct cursor at = *in; meta_users_next(&at, same); *in = at) {
        const int order = bytes_compare(same->name, name);
        if (order > 0) return false;
        if (order == 0) {
            *in = at;
            return true;
        }
        append_user(c, *same);
    }
    return false;
}

static void copy_remaining_users(struct users_change *c, struct cursor in)
{
    struct meta_user user;

    while (meta_users_next(&in, &user))
        append_user(c, user);
}

/* Adds `user` in place of the `existing` user, which may be NULL. */
static void append_replacement_user(struct users_change *c, struct meta_user user,
                                    const struct meta_user *existing)
{
    user.created_revision = existing != NULL ? existing->created_revision
                                             : meta_users_revision(c->record) + 1;
    append_user(c, user);
}

static bool fail_users_change(struct users_change *c, const char *error)
{
    reply_error(c->reply, error);
    return false;
}

/* ---- commands ---- */

static bool eval_acl_setuser(struct users_change *c, struct bytes name, const struct bytes *rules,
                             uint32_t n_rules)
{
    if (acl_name_error(name) != NULL) {
        reply_errorf(c->reply, "ERR %s", acl_name_error(name));
        return false;
    }
    struct acl_user *user = meta_users_load_user(c->mem, c->record, name);
    if (user == NULL) return fail_users_change(c, "ERR this version cannot read the stored user");

    struct buf text = buf_new(c->mem);
    const bool is_applied = acl_user_apply_rules(user, rules, n_rules, &text);
    if (is_applied) {
        struct cursor in = meta_users_cursor(c->record);
        struct meta_user existing;
        const bool exists = copy_users_before(c, &in, name, &existing);
        acl_user_encode(user, &text);
        append_replacement_user(c, (struct meta_user){.name = name, .encoded = buf_bytes(&text)},
                                exists ? &existing : NULL);
        copy_remaining_users(c, in);
        reply_ok(&(struct reply){&c->result, 2});
    } else {
        reply_errorf(c->reply, "ERR %.*s", BYTES_ARGS(text));
    }
    buf_free(&text);
    acl_user_free(user);
    return is_applied;
}

static bool is_name_listed(struct bytes name, const struct bytes *names, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (bytes_equal(name, names[i])) return true;
    return false;
}

static bool eval_acl_deluser(struct users_change *c, const struct bytes *names, uint32_t n)
{
    struct meta_user user;
    int64_t deleted = 0;

    if (n > META_USERS_MAX) {
        reply_errorf(c->reply, "ERR too many user names: at most %d", META_USERS_MAX);
        return false;
    }
    if (is_name_listed(META_USER_DEFAULT, names, n))
        return fail_users_change(c, "ERR The 'default' user cannot be removed");
    for (struct cursor in = meta_users_cursor(c->record); meta_users_next(&in, &user);) {
        if (is_name_listed(user.name, names, n))
            deleted++;
        else
            append_user(c, user);
    }
    reply_int(&(struct reply){&c->result, 2}, deleted);
    return true;
}

/* Returns whether the user can be decoded, and sets `is_open` to whether the user can log
 * in without a password. */
static bool inspect_stored_user(struct mem *mem, struct meta_user stored, bool *is_open)
{
    struct acl_user *user = acl_user_decode(mem, stored.name, stored.encoded);

    if (user == NULL) return false;
    *is_open = user->enabled && user->nopass;
    acl_user_free(user);
    return true;
}

/* Returns whether storing `user` would change the user `default` while that user is configured only
 * by password-file. That user exists even though it is not in the stored record. */
static bool changes_password_file_default(const struct users_change *c, struct meta_user user)
{
    if (!c->has_password_file || !bytes_equal(user.name, META_USER_DEFAULT)) return false;

    struct acl_user *initial = meta_users_load_user(c->mem, BYTES_OF(""), META_USER_DEFAULT);
    struct buf encoded = buf_new(c->mem);
    acl_user_encode(initial, &encoded);
    const bool differs = !bytes_equal(user.encoded, buf_bytes(&encoded));
    buf_free(&encoded);
    acl_user_free(initial);
    return differs;
}

static void report_retained_user(struct users_change *c, struct bytes name)
{
    reply_bulk(&(struct reply){&c->result, 2}, name);
    c->n_retained++;
}

/* Adds the users of `dump`. An existing user that differs is kept unless `replace` is set. A
 * restore never lets `default` log in without a password, because the dumped cluster may have
 * relied on password-file, which this cluster may lack. */
static bool eval_acl_restore(struct users_change *c, struct bytes dump, bool replace)
{
    static const char invalid[] = "ERR the payload is not an ACL DUMP that this version "
                                  "can read; nothing was applied";
    struct cursor in = meta_users_cursor(c->record);
    struct meta_user user, existing;

    if (!meta_users_is_valid(dump)) return fail_users_change(c, invalid);
    for (struct cursor from = meta_users_cursor(dump); meta_users_next(&from, &user);) {
        bool is_open, was_open = false;
        if (!inspect_stored_user(c->mem, user, &is_open)) return fail_users_change(c, invalid);
        const bool exists = copy_users_before(c, &in, user.name, &existing);
        if (!exists && !replace && changes_password_file_default(c, user)) {
            report_retained_user(c, user.name);
            continue;
        }
        const bool opens = exists && is_open && bytes_equal(user.name, META_USER_DEFAULT) &&
                           !(inspect_stored_user(c->mem, existing, &was_open) && was_open);
        if (exists && (opens || !replace) && !bytes_equal(user.encoded, existing.encoded)) {
            user = existing;
            report_retained_user(c, user.name);
        }
        append_replacement_user(c, user, exists ? &existing : NULL);
    }
    copy_remaining_users(c, in);
    return true;
}

static bool eval_acl_subcommand(struct users_change *c, const struct bytes *args, uint32_t n_args)
{
    const bool replace = n_args == 4 && bytes_equal_nocase(args[3], "replace");

    if (n_args < 3) return fail_users_change(c, error_by_code(ERROR_SYNTAX)->text);
    if (bytes_equal_nocase(args[1], "setuser"))
        return eval_acl_setuser(c, args[2], args + 3, n_args - 3);
    if (bytes_equal_nocase(args[1], "deluser")) return eval_acl_deluser(c, args + 2, n_args - 2);
    if (bytes_equal_nocase(args[1], "restore") && (n_args == 3 || replace))
        return eval_acl_restore(c, args[2], replace);
    return fail_users_change(c, error_by_code(ERROR_SYNTAX)->text);
}

static bool check_users_limits(const struct users_change *c)
{
    if (c->n_users <= META_USERS_MAX && c->new_record.len <= META_USERS_BYTES_MAX) return true;
    reply_errorf(c->reply,
                 "ERR too many users or rules: at most %d users with %d bytes in total; "
                 "nothing was applied; delete users or shorten their rules",
                 META_USERS_MAX, META_USERS_BYTES_MAX);
    return false;
}

static bool has_rule_for(struct bytes record, const char *command_or_category)
{
    const struct bytes name = bytes_of_str(command_or_category);

    for (size_t at = 1; at + name.len <= record.len; at++)
        if ((record.at[at - 1] == '+' || record.at[at - 1] == '-') &&
            memcmp(record.at + at, name.at, name.len) == 0)
            return true;
    return false;
}

static bool adds_rule_for(const struct users_change *c, const char *name)
{
    return has_rule_for(buf_bytes(&c->new_record), name) && !has_rule_for(c->record, name);
}

bool meta_users_have_limits(struct bytes record)
{
    struct meta_user user;

    for (struct cursor in = meta_users_cursor(record); meta_users_next(&in, &user);)
        if (acl_encoded_user_has_limits(user.encoded)) return true;
    return false;
}

/* Refuses a rule or name that an older server does not know. That server would exit. */
static bool check_users_feature_level(const struct meta *m, struct users_change *c)
{
    if (m->has_cluster && m->cluster.feature_level < META_FEATURE_USER_LIMITS &&
        meta_users_have_limits(buf_bytes(&c->new_record)))
        return fail_users_change(c, error_by_code(ERROR_NEWER_COMMAND)->text);
    for (enum acl_category i = 0; m->has_cluster && i < CATEGORY_END; i++)
        if (m->cluster.feature_level < category_feature_level(i) &&
            adds_rule_for(c, category_name(i)))
            return fail_users_change(c, error_by_code(ERROR_NEWER_COMMAND)->text);
    if (m->has_cluster && m->cluster.feature_level < META_FEATURE_LOCK_ATTACH &&
        adds_rule_for(c, "lock|attach"))
        return fail_users_change(c, error_by_code(ERROR_NEWER_COMMAND)->text);
    return true;
}

void meta_users_put_record(struct meta_change *out, struct bytes record, bool is_first)
{
    effect_encode(out->effects, &(struct effect){.kind = EFFECT_PUT,
                                                 .flags = is_first ? EFFECT_CREATED : 0,
                                                 .type = ITEM_STRING,
                                                 .key = META_USERS_KEY,
                                                 .value = record});
}

bool meta_users_set_user(struct buf *record, struct bytes name, const struct bytes *rules,
                         uint32_t n_rules, struct buf *error)
{
    struct users_change c = {.mem = record->mem,
                             .record = buf_bytes(record),
                             .new_record = buf_new(record->mem),
                             .result = buf_new(record->mem),
                             .reply = &(struct reply){error, 2}};

    buf_put_u8(&c.new_record, RECORD_VERSION);
    buf_put_u64(&c.new_record, meta_users_revision(c.record) + 1);
    const bool ok = eval_acl_setuser(&c, name, rules, n_rules) && check_users_limits(&c);
    buf_free(ok ? record : &c.new_record);
    if (ok) *record = c.new_record;
    buf_free(&c.result);
    return ok;
}

const char *meta_users_unsupported_error(const struct meta *m)
{
    if (!m->has_cluster || m->cluster.feature_level >= META_FEATURE_USERS) return NULL;
    return "ERR users cannot be changed yet: a server still runs a version without "
           "users, "
           "which would not enforce them; finish the upgrade first";
}

void meta_eval_acl_command(const struct meta *m, struct bytes record, bool has_password_file,
                           const struct bytes *args, uint32_t n_args, struct meta_change *out,
                           struct reply *reply)
{
    struct users_change c = {.mem = m->mem,
                             .record = record,
                             .has_password_file = has_password_file,
                             .new_record = buf_new(m->mem),
                             .result = buf_new(m->mem),
                             .reply = reply};
    const char *error = meta_users_unsupported_error(m);

    buf_put_u8(&c.new_record, RECORD_VERSION);
    buf_put_u64(&c.new_record, meta_users_revision(record) + 1);
    if (error != NULL) {
        reply_error(reply, error);
    } else if (eval_acl_subcommand(&c, args, n_args) && check_users_limits(&c) &&
               check_users_feature_level(m, &c)) {
        if (!bytes_equal(users_record_body(buf_bytes(&c.new_record)), users_record_body(record)))
            meta_users_put_record(out, buf_bytes(&c.new_record), record.len == 0);
        if (bytes_equal_nocase(args[1], "restore")) reply_array(reply, c.n_retained);
        buf_put(reply->out, c.result.at, c.result.len);
    }
    buf_free(&c.new_record);
    buf_free(&c.result);
}
