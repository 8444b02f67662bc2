/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the migration of ACL users. See users.h. */
#include "migrate/actions/users.h"

#include <stdio.h>

#include "acl/check.h"
#include "backup/load.h"
#include "backup/metadata.h"
#include "data/category.h"
#include "libclient/reply_text.h"
#include "libclient/report.h"
#include "meta/users.h"
#include "migrate/actions/imported_users.h"
#include "migrate/convert/user_rules.h"

enum { NAMES_SHOWN_MAX = 50 };

struct user_migration {
    const struct import_options *options;
    struct mem *mem;
    const struct redis_commands *commands;
    struct cluster_link link;
    struct buf existing; /* The lines of sennit's ACL LIST. */
    bool is_open;        /* sennit accepts clients without a password. */
    struct buf record;   /* The payload for ACL RESTORE (meta/users.h). */
    struct buf added;    /* The lines of the source's ACL LIST whose users are in `record`. */
    struct buf names;    /* The names of those users, one per line. */
    struct imported_users imported;
    bool is_quiet; /* Print no warnings. */
};

/* ---- lists of lines ---- */

/* Splits "user NAME RULE..." and returns the name. */
static struct bytes split_user_line(struct bytes line, struct bytes *rules)
{
    *rules = line;
    next_token(rules, ' ');
    return next_token(rules, ' ');
}

/* Finds the rules of the user `name` in the lines of ACL LIST. */
static bool find_user_rules(const struct buf *lines, struct bytes name, struct bytes *rules)
{
    for (struct bytes rest = buf_bytes(lines); rest.len > 0;)
        if (bytes_equal(split_user_line(next_token(&rest, '\n'), rules), name)) return true;
    return false;
}

/* Prints `before`, the names of all users but `default`, and `after`, unless there is no name. */
static void print_names(const char *before, const struct buf *names, const char *after)
{
    char text[LOAD_KEY_TEXT_MAX];
    unsigned n = 0;

    for (struct bytes rest = buf_bytes(names); rest.len > 0;) {
        const struct bytes name = next_token(&rest, '\n');
        if (bytes_equal(name, META_USER_DEFAULT) || ++n > NAMES_SHOWN_MAX) continue;
        if (n == 1) fprintf(stderr, "sennit: %s: ", before);
        fprintf(stderr, "%s%s", n == 1 ? "" : ", ", load_format_key(name, text));
    }
    if (n > NAMES_SHOWN_MAX) fprintf(stderr, " and %u more", n - NAMES_SHOWN_MAX);
    if (n > 0) fprintf(stderr, "%s\n", after);
}

/* Records one element of the reply to COMMAND. Redis 6 lists no subcommands, and applies the
 * categories of a command to all its subcommands. */
static void add_command(struct redis_commands *out, const struct resp_value *info,
                        bool covers_subcommands)
{
    enum { FIELD_NAME = 0, FIELD_CATEGORIES = 6 };

    if (info->kind != VALUE_ARRAY || info->n <= FIELD_CATEGORIES) return;
    const struct command *c = command_by_name(value_text(value_array_at(info, FIELD_NAME)));
    const struct resp_value *names = value_array_at(info, FIELD_CATEGORIES);
    uint32_t categories = 0;

    if (c == NULL) return;
    FOR_ELEMENTS (element, names) {
        struct bytes name = value_text(element);
        next_token(&name, '@');
        if (category_find(name) < CATEGORY_END) categories |= UINT32_C(1) << category_find(name);
    }
    const uint32_t last = c->id + (covers_subcommands ? command_count_subcommands(c) : 0);
    for (uint32_t id = c->id; id <= last; id++) {
        out->exists[id] = !command_is_sennit_only(command_by_id((enum command_id)id));
        out->categories[id] = categories;
    }
}

static void read_commands(struct redis_commands *out, struct import_source *s)
{
    enum { FIELD_SUBCOMMANDS = 9 };
    const struct resp_value *reply = SOURCE_CALL(s, "COMMAND");

    if (reply == NULL || reply->kind != VALUE_ARRAY || reply->n == 0) {
        print_warning("COMMAND does not list the source's commands, so a category such as +@read "
                      "may allow Redis commands that the source lacks");
        redis_commands_assume(out);
        return;
    }
    FOR_ELEMENTS (info, reply) {
        const bool lists_subcommands = info->kind == VALUE_ARRAY && info->n > FIELD_SUBCOMMANDS;
        add_command(out, info, !lists_subcommands);
        if (!lists_subcommands) continue;
        const struct resp_value *subcommands = value_array_at(info, FIELD_SUBCOMMANDS);
        FOR_ELEMENTS (element, subcommands)
            add_command(out, element, false);
    }
}

bool source_users_read(struct source_users *u, struct import_source *s,
                       const struct import_options *options)
{
    const struct resp_value *reply = SOURCE_CALL(s, "ACL", options->users ? "LIST" : "USERS");

    if (reply != NULL && (reply->kind != VALUE_ARRAY || reply->n > META_USERS_MAX)) {
        source_fail(s, "the list of users is malformed, or has more than 4096 users");
        reply = NULL;
    }
    if (reply == NULL && options->users) return source_print_error(s);
    if (reply == NULL) memcpy(u->error, s->error, sizeof u->error);
    for (uint32_t i = 0; reply != NULL && i < reply->n; i++) {
        const struct bytes line = value_text(reply + 1 + i);
        if (!text_has_line(buf_bytes(&u->lines), line)) buf_put_line(&u->lines, line);
    }
    if (options->users && !u->has_commands) read_commands(&u->commands, s);
    u->has_commands = true;
    return true;
}

/* ---- one user ---- */

static void warn_about_user(const struct user_migration *m, struct bytes name, const char *what,
                            struct bytes detail)
{
    char text[LOAD_KEY_TEXT_MAX];

    if (m->is_quiet) return;
    fprintf(stderr, "sennit: warning: user '%s' %s", load_format_key(name, text), what);
    for (size_t i = 0; i < detail.len; i++)
        fputc(detail.at[i] < ' ' || detail.at[i] > '~' ? '?' : detail.at[i], stderr);
    fputc('\n', stderr);
}

static struct acl_user *parse_user(struct mem *mem, struct bytes name, struct bytes text,
                                   uint32_t *n_dropped, struct buf *why)
{
    struct buf words = buf_new(mem);
    struct redis_user source = {.name = name};

    for (; text.len > 0; source.n_rules++) {
        const struct bytes word = next_token(&text, ' ');
        buf_put(&words, &word, sizeof word);
    }
    source.rules = (const void *)words.at;
    struct acl_user *user = user_rules_translate(mem, &source, n_dropped, why);
    buf_free(&words);
    return user;
}

/* Returns whether the rules of ACL LIST let clients log in without a password. */
static bool needs_no_password(struct bytes rules)
{
    bool is_on = false, is_nopass = false;

    while (rules.len > 0) {
        const struct bytes word = next_token(&rules, ' ');
        is_on |= bytes_equal_str(word, "on");
        is_nopass |= bytes_equal_str(word, "nopass");
    }
    return is_on && is_nopass;
}

/* Appends the rules for sennit, which grant no more than the source's rules meant to grant. Appends
 * a line to `notes` for each restriction. */
static void write_restricted_rules(const struct user_migration *m, struct acl_user *user,
                                   struct buf *rules, struct buf *notes)
{
    const bool may_set_users = acl_user_may_run(user, command_by_id(COMMAND_ACL_SETUSER));
    struct redis_commands all;

    if (user->enabled && user->nopass && !m->is_open) {
        user->enabled = false;
        buf_putf(notes, "has no password, and is therefore disabled; ACL SETUSER with the rule "
                        "`on` enables the user\n");
    }
    /* A user that can change its own rules keeps the Redis commands that the source lacks. */
    redis_commands_assume(&all);
    const bool is_restricted = user_rules_write(user, may_set_users ? &all : m->commands,
                                                BYTES_OF(""), rules);
    if (may_set_users)
        buf_putf(notes, "may run ACL SETUSER, and can therefore obtain all of sennit's "
                        "administrative commands\n");
    else if (is_restricted)
        buf_putf(notes, USER_RULES_RESTRICTED "\n");
}

/* Adds a user to m->record. On failure, appends the reason to `why`. */
static bool add_to_record(struct user_migration *m, struct bytes name, struct bytes text,
                          struct buf *why)
{
    struct buf words = buf_new(m->mem), error = buf_new(m->mem);

    while (text.len > 0) {
        const struct bytes word = next_token(&text, ' ');
        buf_put(&words, &word, sizeof word);
    }
    const bool ok = meta_users_set_user(&m->record, name, (const void *)words.at,
                                        (uint32_t)(words.len / sizeof(struct bytes)), &error);
    if (!ok) buf_put(why, error.at + strlen("-"), error.len - strlen("-\r\n"));
    buf_free(&words);
    buf_free(&error);
    return ok;
}

static void add_user(struct user_migration *m, struct bytes name, struct bytes source_rules)
{
    struct buf rules = buf_new(m->mem), why = buf_new(m->mem), notes = buf_new(m->mem);
    struct bytes unused;
    uint32_t n_dropped;
    struct acl_user *user = parse_user(m->mem, name, source_rules, &n_dropped, &why);

    if (user != NULL) write_restricted_rules(m, user, &rules, &notes);
    if (n_dropped > 0)
        buf_putf(&notes,
                 "lacks the rules for commands or categories that sennit does not have: %u\n",
                 n_dropped);
    if (user == NULL || !add_to_record(m, name, buf_bytes(&rules), &why)) {
        warn_about_user(m, name,
                        "is not migrated, because a rule cannot be translated: ", buf_bytes(&why));
    } else if (!find_user_rules(&m->existing, name, &unused)) {
        buf_put_line(&m->names, name);
        for (struct bytes rest = buf_bytes(&notes); rest.len > 0;)
            warn_about_user(m, name, "", next_token(&rest, '\n'));
    }
    acl_user_free(user);
    buf_free(&rules);
    buf_free(&why);
    buf_free(&notes);
}

static void explain_default_user(const struct user_migration *m, struct bytes rules)
{
    warn_about_user(m, META_USER_DEFAULT, "is never migrated; ",
                    m->is_open == needs_no_password(rules)
                        ? BYTES_OF("its password and rules in sennit stay as they are")
                    : m->is_open ? BYTES_OF("unlike the source, sennit accepts clients without a "
                                            "password; set password-file, or disable this user")
                                 : BYTES_OF("unlike the source, sennit requires a login"));
}

/* ---- all users ---- */

static bool read_existing_users(struct user_migration *m)
{
    const struct resp_value *reply = link_call_checked(&m->link, COMMAND_WORDS("ACL", "LIST"));
    struct bytes rules;

    for (uint32_t i = 0; reply != NULL && i < reply->n; i++)
        buf_put_line(&m->existing, value_text(reply + 1 + i));
    m->is_open = find_user_rules(&m->existing, META_USER_DEFAULT, &rules) &&
                 needs_no_password(rules);
    return reply != NULL;
}

static void translate_users(struct user_migration *m, const struct buf *lines)
{
    for (struct bytes rest = buf_bytes(lines), rules, unused; rest.len > 0;) {
        const struct bytes line = next_token(&rest, '\n'), name = split_user_line(line, &rules);
        const bool is_repeated = find_user_rules(&m->added, name, &unused);
        buf_put_line(&m->added, line);
        if (is_repeated)
            warn_about_user(m, name, "differs between the masters; ",
                            BYTES_OF("the first master's definition counts"));
        else if (bytes_equal(name, META_USER_DEFAULT))
            explain_default_user(m, rules);
        else
            add_user(m, name, rules);
    }
}

/* Adds the users without a record of their origin, or finds the existing users that differ. */
static bool add_missing_users(struct user_migration *m)
{
    if (m->record.len == 0) return true;
    const struct resp_value *kept = metadata_add_users(&m->link, &m->record, false);

    if (kept == NULL) return print_failure("cannot create the users: %s", m->link.error);
    for (uint32_t i = 1; i <= kept->n; i++)
        if (!imported_users_contain(&m->imported, kept[i].text) ||
            m->options->action == IMPORT_SNAPSHOT)
            warn_about_user(m, kept[i].text, "is not migrated, because ",
                            BYTES_OF("sennit has a different user of that name"));
    return true;
}

static bool write_users(struct user_migration *m, struct user_changes allowed)
{
    struct imported_users *u = &m->imported;

    if ((u->is_available && !imported_users_write(u, buf_bytes(&m->record), allowed)) ||
        (allowed.creates && !add_missing_users(m)))
        return false;
    if (allowed.creates) print_names("created the users", &m->names, "");
    print_names("updated the users that have changed in the source", &u->replaced, "");
    print_names("deleted the users that the source no longer has, or that cannot be translated",
                &u->deleted, "");
    return true;
}

/* Without a record, only the operator knows whether the source has deleted such a user. */
static void warn_about_extra_users(const struct user_migration *m)
{
    struct buf names = buf_new(m->mem);

    for (struct bytes rest = buf_bytes(&m->existing), unused; rest.len > 0;) {
        const struct bytes name = split_user_line(next_token(&rest, '\n'), &unused);
        if (!find_user_rules(&m->added, name, &unused)) buf_put_line(&names, name);
    }
    print_names("warning: sennit has users that the source lacks", &names,
                "; no record shows whether they were imported; ACL DELUSER removes a user");
    buf_free(&names);
}

/* Call close_migration() even after a failure. */
static bool open_migration(struct user_migration *m, const struct import_options *options,
                           struct mem *mem)
{
    *m = (struct user_migration){.options = options, .mem = mem};
    m->existing = m->record = m->added = m->names = buf_new(mem);
    if (!link_open(&m->link, &options->target, CALL_TIMEOUT_MS))
        return print_failure("cannot read sennit's users: %s", m->link.error);
    return options->dry_run || imported_users_open(&m->imported, &m->link, options, mem);
}

static void close_migration(struct user_migration *m)
{
    if (m->imported.link != NULL) imported_users_close(&m->imported);
    link_close(&m->link);
    buf_free(&m->existing);
    buf_free(&m->record);
    buf_free(&m->added);
    buf_free(&m->names);
}

static bool prepare_users(struct user_migration *m, const struct source_users *u)
{
    if (!read_existing_users(m)) return print_failure("cannot create the users: %s", m->link.error);
    m->commands = &u->commands;
    m->is_quiet = u->has_warned;
    translate_users(m, &u->lines);
    return true;
}

bool source_users_migrate(const struct source_users *u, const struct import_options *options)
{
    struct mem *mem = u->lines.mem;

    if (!options->users) {
        if (u->error[0] != 0)
            print_note("ACL users are not migrated, and cannot be listed: %s", u->error);
        print_names("the source has ACL users, which are not migrated", &u->lines,
                    "; add --users to create them");
        return true;
    }
    struct user_migration m;
    bool ok = open_migration(&m, options, mem) && prepare_users(&m, u);

    if (ok && options->action == IMPORT_FOLLOW) ok = imported_users_set_ended(&m.imported, false);
    if (ok && options->dry_run) print_names("would create the users", &m.names, "");
    if (ok && !options->dry_run && !(options->action == IMPORT_SWITCH && m.imported.has_ended))
        ok = write_users(&m, (struct user_changes){.creates = true,
                                                   .replaces = options->action != IMPORT_SNAPSHOT});
    close_migration(&m);
    return ok;
}

/* ---- the switch ---- */

bool source_users_await_switch(const struct import_options *options, struct mem *mem, bool *is_due)
{
    struct user_migration m;
    const bool ok = open_migration(&m, options, mem);

    *is_due = m.imported.entries.len > 0 && !m.imported.has_ended;
    close_migration(&m);
    return ok;
}

bool source_users_finish(const struct source_users *u, const struct import_options *options,
                         bool creates)
{
    struct user_migration m;
    bool ok = open_migration(&m, options, u->lines.mem);

    if (ok && !m.imported.has_ended) {
        ok = prepare_users(&m, u) && write_users(&m, (struct user_changes){creates, true, true});
        if (ok && !m.imported.is_available) warn_about_extra_users(&m);
        if (ok && m.imported.is_available) ok = imported_users_set_ended(&m.imported, true);
    }
    close_migration(&m);
    return ok;
}

bool source_users_reopen(const struct import_options *options, struct mem *mem)
{
    struct user_migration m;
    const bool ok = open_migration(&m, options, mem) &&
                    imported_users_set_ended(&m.imported, false);

    close_migration(&m);
    return ok;
}
