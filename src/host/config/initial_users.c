/* SPDX-License-Identifier: Apache-2.0 */
/* Turns a file of ACL rules into a record of users. See initial_users.h. */
#include "host/config/initial_users.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "host/config/config_load.h"
#include "host/config/text_file.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "meta/users.h"

enum { FIRST_RULE = 2, WORDS_MAX = FIRST_RULE + ACL_RULES_MAX };

struct defined_user {
    struct bytes name;
    unsigned line;
};

struct users_parser {
    struct buf *record;
    struct buf defined; /* An array of struct defined_user. */
    unsigned line;
};

/* Returns whether a word that begins with # is probably meant as a password hash. A mistyped hash
 * must be an error, because a comment would discard the rules after it. */
static bool resembles_hash(struct bytes word)
{
    size_t n_digits = 0;

    for (size_t i = 0; i < word.len; i++)
        n_digits += isxdigit(word.at[i]) != 0;
    return n_digits >= ACL_HASH_BYTES; /* That is half the digits of a hash. */
}

/* Returns whether the text after a word such as "#note" may contain rules. */
static bool may_contain_rules(struct bytes text)
{
    struct bytes word;

    while (text_next_word(&text, "", &word))
        if ((word.len > 1 && strchr("~%&+-><(#!", word.at[0]) != NULL) ||
            bytes_start_with(word, "db=") || bytes_equal_nocase(word, "resetdbs") ||
            bytes_start_with(word, "max-clients=") || bytes_start_with(word, "max-rate="))
            return true;
    return false;
}

/* Sets `words` to the words before any comment, and *n to their number, or to WORDS_MAX + 1 for
 * more. */
static bool split_words(struct bytes line, struct bytes words[WORDS_MAX + 1], uint32_t *n,
                        struct config_error *why)
{
    struct bytes word;

    for (*n = 0; *n <= WORDS_MAX && text_next_word(&line, "", &word); words[(*n)++] = word) {
        if (*n == 0 && word.at[0] == '#') break;
        if (*n >= FIRST_RULE && word.at[0] == '#' && !resembles_hash(word))
            return word.len == 1 || word.at[1] == '#' || !may_contain_rules(line) ||
                   config_error_set(why, "a word that begins with # is followed by rules; write "
                                         "a password hash as # and 64 hexadecimal digits, or "
                                         "begin a comment with # and a space");
    }
    return true;
}

/* Records that the current line defines the user. A second line would add its password and its
 * rules to those of the first, so that both passwords had all the permissions. */
static bool define_once(struct users_parser *p, struct bytes name, struct config_error *why)
{
    const struct defined_user *all = (const void *)p->defined.at, user = {name, p->line};

    for (size_t i = 0; i < p->defined.len / sizeof *all; i++)
        if (bytes_equal(all[i].name, name))
            return config_error_set(why,
                                    "the user '%.*s' is also defined on line %u; rename one of "
                                    "the users, or put all the rules on one line",
                                    BYTES_ARGS(name), all[i].line);
    buf_put(&p->defined, &user, sizeof user);
    return true;
}

static bool set_user(struct buf *record, struct bytes name, const struct bytes *rules,
                     uint32_t n_rules, struct config_error *why)
{
    struct buf error = buf_new(record->mem);
    const size_t prefix = strlen("-ERR ");
    const bool ok = meta_users_set_user(record, name, rules, n_rules, &error) ||
                    config_error_set(why, "%.*s", (int)(error.len - prefix - strlen("\r\n")),
                                     (const char *)error.at + prefix);
    buf_free(&error);
    return ok && (record->len <= INITIAL_USERS_BYTES_MAX ||
                  config_error_set(why,
                                   "too many users: at most %d bytes; create the others with "
                                   "ACL SETUSER",
                                   INITIAL_USERS_BYTES_MAX));
}

static bool apply_line(struct users_parser *p, struct bytes line, struct config_error *why)
{
    struct bytes words[WORDS_MAX + 1];
    uint32_t n;

    if (!split_words(line, words, &n, why)) return false;
    if (n == 0) return true;
    if (n <= FIRST_RULE || !bytes_equal_nocase(words[0], "user"))
        return config_error_set(why, "expected `user NAME RULE...`");
    if (n > WORDS_MAX) return config_error_set(why, "too many rules: at most %d", ACL_RULES_MAX);
    return define_once(p, words[1], why) &&
           set_user(p->record, words[1], words + FIRST_RULE, n - FIRST_RULE, why);
}

static bool apply_lines(const char *path, struct bytes text, struct buf *record,
                        struct config_error *why)
{
    struct users_parser p = {record, buf_new(record->mem), 0};
    struct config_error cause;
    struct bytes line;

    bool ok = set_user(record, META_USER_DEFAULT, &BYTES_OF("reset"), 1, &cause);
    check(ok);
    while (ok && text_next_line(&text, &line)) {
        p.line++;
        ok = apply_line(&p, line, &cause);
    }
    buf_free(&p.defined);
    if (!ok) return config_error_set(why, "%.400s:%u: %.400s", path, p.line, cause.text);
    return meta_users_revision(buf_bytes(record)) > 1 ||
           config_error_set(why, "%.400s has no users; add a line `user NAME RULE...`", path);
}

bool initial_users_load(const char *path, struct initial_users *out, struct config_error *why)
{
    struct mem mem = memory_malloc_allocator();
    struct buf text = buf_new(&mem), record = buf_new(&mem);
    const char *problem = config_read_text_file(path, &text);
    const bool ok = problem == NULL
                        ? apply_lines(path, buf_bytes(&text), &record, why)
                        : config_error_set(why, "cannot read %.600s: %s", path, problem);

    out->len = ok ? record.len : 0;
    if (out->len > 0) memcpy(out->record, record.at, out->len);
    buf_free(&text);
    buf_free(&record);
    return ok;
}

/* ---- the check at a reload ---- */

/* Skips a file that is a pipe, or that the operator has removed or protected since the start. */
static void *check_file(void *ctx, const struct config *c, struct config_error *why)
{
    const char *path = c->initial_users_file;
    struct initial_users *users = malloc_or_exit(sizeof *users);
    struct stat st;

    (void)ctx;
    if (stat(path, &st) != 0 || !S_ISREG(st.st_mode) || access(path, R_OK) != 0 ||
        initial_users_load(path, users, why))
        return users;
    free(users);
    return NULL;
}

static bool discard_checked_users(void *ctx, void *users)
{
    (void)ctx;
    free(users);
    return false;
}

void initial_users_check_at_reload(struct reload *reload)
{
    reload_register(reload, RELOAD_INITIAL_USERS,
                    &(struct reloader){"initial-users-file, which the next start needs", check_file,
                                       discard_checked_users, free, NULL});
}
