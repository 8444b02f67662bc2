/* SPDX-License-Identifier: Apache-2.0 */
/* Translates the users, the password and the renamed commands of a redis.conf.
 *
 * Each user is built with the server's own parser and printed as ACL LIST shows it, so the
 * commands are valid and contain only password hashes. A user whose restrictions sennit
 * cannot enforce is disabled. If Redis requires a login, the config file gets a
 * `password-file`, which protects the server until the commands have been run. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "acl/check.h"
#include "host/config/config_load.h"
#include "host/os/entropy.h"
#include "meta/users.h"
#include "migrate/convert/convert_state.h"
#include "migrate/convert/user_rules.h"

#define DEFAULT_PASSWORD_FILE "/etc/sennit/password"

struct user_conversion {
    struct config_conversion *c;
    bool all_channels;     /* Users and selectors start with the rule `allchannels`. */
    struct buf deny_rules; /* The rules for `rename-command`, each after a space. */
    bool denies_acl;       /* Those rules deny ACL. */
    struct redis_commands redis;
};

/* ---- rules ---- */

static void deny_renamed_commands(struct user_conversion *u)
{
    static const char name[] = "rename-command";
    struct config_conversion *c = u->c;

    convert_mark_translated(c, name);
    for (const struct redis_conf_line *l = NULL; (l = convert_next_line(c, l, name)) != NULL;) {
        char rule[64];
        if (l->n_args != 2) {
            convert_fail(c, l, "expected a command and its new name");
            continue;
        }
        snprintf(rule, sizeof rule, "-%s", conf_line_arg(l, 0));
        if (!user_rule_is_valid(c->mem, bytes_of_str(rule))) {
            convert_warn(c, l, "ignored, because sennit does not have this command");
            continue;
        }
        u->denies_acl |= bytes_equal_nocase(l->args[0], "acl");
        buf_putf(&u->deny_rules, " %s%s", rule, user_rule_extra_denials(bytes_of_str(rule)));
        convert_warn(c, l,
                     "the ACL commands deny %s to every user%s; the admin socket can "
                     "still run it, and ACL SETUSER can allow it again",
                     rule + 1, l->args[1].len > 0 ? ", and the new name is dropped" : "");
    }
}

/* Returns the user that a `user` line defines. */
static struct acl_user *build_user(struct user_conversion *u, const struct redis_conf_line *line)
{
    struct config_conversion *c = u->c;
    const struct redis_user source = {line->args[0], line->args + 1, line->n_args - 1,
                                      u->all_channels};
    struct buf why = buf_new(c->mem);
    uint32_t dropped;
    struct acl_user *user = user_rules_translate(c->mem, &source, &dropped, &why);

    if (user == NULL) {
        convert_warn(c, line, "%s is disabled, because a rule cannot be translated: %.*s",
                     conf_line_arg(line, 0), BYTES_ARGS(why));
        user = acl_user_new(c->mem, line->args[0]);
    } else if (dropped > 0) {
        convert_warn(c, line,
                     "%s: dropped %u rules for commands or categories that sennit does "
                     "not have",
                     conf_line_arg(line, 0), dropped);
    }
    buf_free(&why);
    return user;
}

/* Returns whether the user can change its own rules, and so can obtain every command. */
static bool is_administrator(const struct user_conversion *u, const struct acl_user *user)
{
    return !u->denies_acl && acl_user_may_run(user, command_by_id(COMMAND_ACL_SETUSER));
}

static void warn_about_administration(const struct user_conversion *u,
                                      const struct redis_conf_line *line,
                                      const struct acl_user *user)
{
    if (user->enabled && is_administrator(u, user))
        convert_warn(u->c, line,
                     "%s may run ACL SETUSER, and so also sennit's administrative commands; for "
                     "an application, add the rule -@admin to its `user` line",
                     conf_line_arg(line, 0));
}

/* ---- commands ---- */

/* Appends a space and one argument, quoted for redis-cli if necessary. */
static void append_quoted_argument(struct buf *out, struct bytes word)
{
    bool is_plain = word.len > 0;

    for (size_t i = 0; i < word.len; i++)
        is_plain &= word.at[i] > ' ' && word.at[i] < 0x7f && word.at[i] != '"' &&
                    word.at[i] != '\'';
    buf_putf(out, is_plain ? " " : " \"");
    for (size_t i = 0; i < word.len; i++) {
        const uint8_t b = word.at[i];
        if (is_plain || (b >= ' ' && b < 0x7f && b != '"' && b != '\\'))
            buf_put_u8(out, b);
        else
            buf_putf(out, "\\x%02x", b);
    }
    if (!is_plain) buf_put_u8(out, '"');
}

/* Returns whether a rule lets clients log in. */
static bool is_login_rule(struct bytes rule)
{
    return rule.at[0] == '#' || bytes_equal_nocase(rule, "nopass") ||
           bytes_equal_nocase(rule, "on");
}

/* Appends the ACL SETUSER command of a user. u->deny_rules follows each set of rules.
 *
 * The command for `default` neither enables that user nor changes its passwords. A server with the
 * translated settings already has the right login, and a production cluster keeps `default`
 * disabled. */
static void append_setuser_command(struct user_conversion *u, const struct redis_conf_line *line,
                                   const struct acl_user *user)
{
    const bool is_default = bytes_equal(user->name, META_USER_DEFAULT);
    struct buf *out = &u->c->acl_commands, rules = buf_new(u->c->mem);

    buf_putf(out, "ACL SETUSER");
    append_quoted_argument(out, user->name);
    buf_putf(out, is_default ? " clearselectors resetkeys resetchannels" : " reset");
    if (user_rules_write(user, is_administrator(u, user) ? NULL : &u->redis,
                         buf_bytes(&u->deny_rules), &rules))
        convert_warn(u->c, line, "%s " USER_RULES_RESTRICTED, (const char *)user->name.at);
    for (size_t start = 1, end = 1; end <= rules.len; end++) {
        if (end < rules.len && rules.at[end] != ' ') continue;
        const struct bytes word = {rules.at + start, end - start};
        start = end + 1;
        if (!is_default || !is_login_rule(word)) append_quoted_argument(out, word);
    }
    buf_put_u8(out, '\n');
    buf_free(&rules);
}

/* ---- the password of `default` ---- */

static bool create_secret_file(const char *path, struct bytes content)
{
    const int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);

    if (fd < 0) return false;
    const bool ok = dprintf(fd, "%.*s\n", BYTES_ARGS(content)) > 0 && fsync(fd) == 0;
    const int error = errno;
    close(fd);
    if (!ok) unlink(path);
    errno = error;
    return ok;
}

/* Creates the password file, with a random password if `password` is empty. An existing
 * file is never changed, but it must have the same password. */
static void write_password_file(struct config_conversion *c, struct bytes password)
{
    const char *path = c->options->password_file;
    char random[65];
    struct config_error why;
    struct secret saved;

    for (size_t i = 0; i < 4; i++)
        snprintf(random + 16 * i, 17, "%016llx", (unsigned long long)entropy_u64());
    const bool created = create_secret_file(path,
                                            password.len > 0 ? password : bytes_of_str(random));
    if (!created && errno != EEXIST) {
        convert_fail(c, NULL, "cannot create %s: %s", path, strerror(errno));
        return;
    }
    if (secret_load(path, &saved, &why) &&
        (password.len == 0 || bytes_equal(secret_bytes(&saved), password)))
        return;
    if (created) unlink(path);
    if (created)
        convert_fail(c, NULL,
                     "a password file cannot hold this password: it must be one line of "
                     "at most %d bytes; change the password",
                     CONFIG_SECRET_MAX);
    else
        convert_fail(c, NULL,
                     "%s exists and does not have the password of Redis; remove the file, "
                     "or choose another file",
                     path);
}

/* Makes the server require `password`, which is empty if only its hash is known. */
static void add_password_setting(struct config_conversion *c, const struct redis_conf_line *line,
                                 struct bytes password)
{
    const char *path = c->options->password_file;

    if (path == NULL) {
        convert_warn(c, line,
                     "the server does not start until " DEFAULT_PASSWORD_FILE " has the "
                     "password of `default`; --write-password FILE creates such a file");
    } else if (c->n_errors == 0) {
        write_password_file(c, password);
    }
    char *absolute = path != NULL ? realpath(path, NULL) : NULL;
    convert_add_setting(c, "requirepass", "password-file",
                        absolute != NULL ? absolute : DEFAULT_PASSWORD_FILE);
    free(absolute);
}

static bool has_password(const struct acl_user *user, struct bytes password)
{
    uint8_t hash[ACL_HASH_BYTES];

    acl_password_hash(password, hash);
    return acl_user_has_password(user, hash);
}

/* Returns the text of one of the user's passwords, or nothing if only hashes are known. */
static struct bytes find_plaintext_password(const struct acl_user *user,
                                            const struct redis_conf_line *line,
                                            struct bytes requirepass)
{
    if (has_password(user, requirepass)) return requirepass;
    for (uint32_t i = line->n_args - 1; i > 0; i--) {
        const struct bytes rule = line->args[i];
        if (rule.at[0] != '>') continue;
        const struct bytes text = {rule.at + 1, rule.len - 1};
        if (has_password(user, text)) return text;
    }
    return BYTES_OF("");
}

/* Translates the `user` line of `default`. As in Redis, it overrides `requirepass`. */
static void convert_default_user_line(struct user_conversion *u, const struct redis_conf_line *line,
                                      struct bytes requirepass)
{
    struct config_conversion *c = u->c;
    struct acl_user *user = build_user(u, line);
    const struct bytes password = find_plaintext_password(user, line, requirepass);

    c->needs_no_password = user->enabled && user->nopass;
    if (requirepass.len > 0 && !has_password(user, requirepass)) {
        convert_mark_translated(c, "requirepass");
        convert_warn(c, convert_find_line(c, "requirepass"),
                     "ignored, as in Redis, because the user `default` is defined");
    }
    if (user->enabled && user->n_passwords > 0 && password.len == 0)
        convert_warn(c, line,
                     "only a hash of the password of `default` is known; write the "
                     "password into the password file yourself");
    if (user->enabled && user->n_passwords > 1)
        convert_warn(c, line,
                     "`default` keeps one of its %u passwords; `second-password-file` "
                     "adds another",
                     user->n_passwords);
    if (!c->needs_no_password)
        add_password_setting(c, line, user->enabled ? password : BYTES_OF(""));
    if (!user->unrestricted || !user->enabled)
        convert_warn(c, line, "`default` has all permissions until you run the ACL commands");
    if (!user->unrestricted || !user->enabled || u->deny_rules.len > 0)
        append_setuser_command(u, line, user);
    acl_user_free(user);
}

static void convert_default_user(struct user_conversion *u, const struct redis_conf_line *line)
{
    struct config_conversion *c = u->c;
    const struct redis_conf_line *required = convert_find_line(c, "requirepass");
    const struct bytes password = required != NULL ? required->args[0] : BYTES_OF("");

    if (line != NULL) {
        convert_default_user_line(u, line, password);
        return;
    }
    c->needs_no_password = password.len == 0;
    if (!c->needs_no_password) add_password_setting(c, required, password);
    const struct redis_conf_line *acl_file = convert_find_line(c, "aclfile");
    if (!c->needs_no_password && acl_file != NULL && acl_file->args[0].len > 0)
        convert_warn(c, required,
                     "Redis ignores this password because of `aclfile`, but sennit "
                     "requires it; check that the clients send the password");
    if (u->deny_rules.len == 0) return;
    struct selector_grants grants = {0};
    if (u->denies_acl) selector_grants_apply(&grants, &u->redis, BYTES_OF("+@all"));
    if (u->denies_acl) convert_warn(c, NULL, "default " USER_RULES_RESTRICTED);
    buf_putf(&c->acl_commands, "ACL SETUSER default");
    selector_grants_write_denials(&grants, &c->acl_commands);
    buf_putf(&c->acl_commands, "%.*s\n", BYTES_ARGS(u->deny_rules));
}

/* Returns whether a `user` line has a valid name that no later line repeats. */
static bool check_user_name(struct config_conversion *c, const struct redis_conf_line *line)
{
    const char *error = line->n_args == 0 ? "expected a name" : acl_name_error(line->args[0]);

    for (const struct redis_conf_line *l = line;
         error == NULL && (l = convert_next_line(c, l, "user")) != NULL;)
        if (l->n_args > 0 && bytes_equal(l->args[0], line->args[0]))
            error = "a later line defines the same user, which Redis refuses";
    if (error != NULL) convert_fail(c, line, "%s", error);
    return error == NULL;
}

void convert_users(struct config_conversion *c)
{
    const struct redis_conf_line *channels = convert_find_line(c, "acl-pubsub-default");
    const struct redis_conf_line *default_line = NULL;
    struct user_conversion u = {
        .c = c,
        .all_channels = channels != NULL && bytes_equal_nocase(channels->args[0], "allchannels"),
        .deny_rules = buf_new(c->mem)};
    uint32_t n = 0;

    convert_mark_translated(c, "user");
    convert_mark_translated(c, "acl-pubsub-default");
    redis_commands_assume(&u.redis);
    deny_renamed_commands(&u);
    for (const struct redis_conf_line *l = NULL; (l = convert_next_line(c, l, "user")) != NULL;) {
        if (++n > META_USERS_MAX) {
            convert_fail(c, l, "too many users: at most %d", META_USERS_MAX);
            break;
        }
        if (!check_user_name(c, l)) continue;
        if (bytes_equal_str(l->args[0], "default")) {
            default_line = l;
            continue;
        }
        struct acl_user *user = build_user(&u, l);
        if (user->enabled && user->nopass) c->nopass_user = l;
        if (user->n_passwords > 0) c->has_password_hashes = true;
        warn_about_administration(&u, l, user);
        append_setuser_command(&u, l, user);
        acl_user_free(user);
    }
    /* The command for the user `default` comes last, because it can remove the permission to run
     * the other commands. */
    convert_default_user(&u, default_line);
    buf_free(&u.deny_rules);
}
