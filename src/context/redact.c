/* SPDX-License-Identifier: Apache-2.0 */
/* Hides the arguments that may be passwords, tokens or values. See redact.h. */
#include "context/redact.h"

#include "base/text.h"
#include "context/setting.h"
#include "data/category.h"

static bool contains_byte(struct bytes word, char byte)
{
    return word.len > 0 && memchr(word.at, byte, word.len) != NULL;
}

static bool is_byte_in_set(uint8_t byte, const char *set)
{
    return byte != 0 && strchr(set, byte) != NULL;
}

/* Returns whether `word` starts like an ACL rule for a password or its hash. */
static bool is_password_rule(struct bytes word)
{
    return word.len > 1 && is_byte_in_set(word.at[0], "><#!");
}

/* Returns whether `word` is an ACL rule that consists of a name and numbers, such as db=1,2. */
static bool is_numeric_rule(struct bytes word)
{
    static const char *const names[] = {"db", "max-clients", "max-rate", NULL};
    struct bytes name;

    if (!bytes_pop_until(&word, '=', &name) || !bytes_is_one_of(name, names)) return false;
    for (size_t i = 0; i < word.len; i++)
        if (!is_byte_in_set(word.at[i], "0123456789,")) return false;
    return true;
}

/* Returns whether `word` is one ACL rule that grants or revokes something. */
static bool is_permission_rule(struct bytes word)
{
    static const char *const keywords[] = {"on",
                                           "off",
                                           "nopass",
                                           "resetpass",
                                           "reset",
                                           "allkeys",
                                           "resetkeys",
                                           "allchannels",
                                           "resetchannels",
                                           "alldbs",
                                           "resetdbs",
                                           "allcommands",
                                           "nocommands",
                                           "clearselectors",
                                           "sanitize-payload",
                                           "skip-sanitize-payload",
                                           NULL};

    if (word.len > 0 && word.at[0] == '(') word = (struct bytes){word.at + 1, word.len - 1};
    if (word.len > 0 && word.at[word.len - 1] == ')') word.len--;
    if (word.len == 0 || is_byte_in_set(word.at[0], "~%&") || bytes_is_one_of(word, keywords) ||
        is_numeric_rule(word))
        return true;
    /* A generated password can start with + or -, but also has digits or mixed case. */
    bool has_lower = false, has_upper = false;
    for (size_t i = 1; i < word.len; i++) {
        const bool lower = word.at[i] >= 'a' && word.at[i] <= 'z',
                   upper = word.at[i] >= 'A' && word.at[i] <= 'Z';
        if (!lower && !upper && !is_byte_in_set(word.at[i], "@|_-")) return false;
        has_lower |= lower;
        has_upper |= upper;
    }
    return is_byte_in_set(word.at[0], "+-") && !(has_lower && has_upper);
}

/* Returns the part of `*text` before the next space, and removes both from `*text`. */
static struct bytes next_word(struct bytes *text)
{
    const uint8_t *space = text->len > 0 ? memchr(text->at, ' ', text->len) : NULL;
    const struct bytes word = {text->at, space != NULL ? (size_t)(space - text->at) : text->len};

    *text = space != NULL ? (struct bytes){space + 1, text->len - word.len - 1} : BYTES_OF("");
    return word;
}

static bool is_secret_in_acl(const struct bytes *args, uint32_t i)
{
    if (i == 1 || !bytes_equal_nocase(args[1], "setuser")) return is_password_rule(args[i]);
    if (i == 2) return is_password_rule(args[2]) || contains_byte(args[2], ' ');
    /* One argument may hold a whole ACL selector, which has several rules. */
    for (struct bytes rest = args[i]; rest.len > 0;)
        if (!is_permission_rule(next_word(&rest))) return true;
    return false;
}

/* Returns whether the value of the setting `name` may be shown. Redis tools set passwords under
 * many names that sennit does not know or cannot change, so the values of all such settings are
 * hidden. */
static bool has_public_value(struct bytes name)
{
    const struct setting *setting = setting_find(name);

    return setting != NULL && setting->may_set && setting->kind != SETTING_IS_PASSPHRASE &&
           !bytes_equal_nocase(name, "requirepass");
}

static bool is_secret_in_config_set(const struct bytes *args, uint32_t i)
{
    if (i < 2) return false;
    if (i % 2 == 1) return !has_public_value(args[i - 1]);
    if (setting_find(args[i]) != NULL) return false;
    /* Hide an unknown setting name if it may be the rest of a password that has spaces, or may be a
     * name and a value in one argument. */
    return (i > 2 && !has_public_value(args[i - 2])) || contains_byte(args[i], ' ') ||
           contains_byte(args[i], '=');
}

/* Returns whether `word` is `name` with at most one wrong, missing or added letter, or
 * with two neighbours exchanged. */
static bool is_within_one_typo(struct bytes word, struct bytes name)
{
    while (word.len > 0 && name.len > 0 && (word.at[0] | 0x20) == name.at[0]) {
        word = (struct bytes){word.at + 1, word.len - 1};
        name = (struct bytes){name.at + 1, name.len - 1};
    }
    while (word.len > 0 && name.len > 0 &&
           (word.at[word.len - 1] | 0x20) == name.at[name.len - 1]) {
        word.len--;
        name.len--;
    }
    return (word.len <= 1 && name.len <= 1) ||
           (word.len == 2 && name.len == 2 && (word.at[0] | 0x20) == name.at[1] &&
            (word.at[1] | 0x20) == name.at[0]);
}

/* Returns whether `word` may be the name of a command or an option that takes passwords. */
static bool may_precede_password(struct bytes word)
{
    static const char *const names[] = {"auth",        "hello",      "acl",      "config",
                                        "setuser",     "migrate",    "sentinel", "login",
                                        "requirepass", "masterauth", "password"};

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        if (is_within_one_typo(word, bytes_of_str(names[i]))) return true;
    return false;
}

/* Returns whether args[i] of an unknown command must be hidden. Hiding starts at the first word
 * that a password may follow. That word can be inside an argument, if the client has quoted the
 * whole command. */
static bool is_secret_in_unknown(const struct bytes *args, uint32_t i)
{
    enum { ARGS_EXAMINED = 64, BYTES_EXAMINED = 256 };

    if (i >= ARGS_EXAMINED || is_password_rule(args[i])) return true;
    for (uint32_t k = 0; k <= i; k++) {
        struct bytes rest = args[k];
        if (rest.len > BYTES_EXAMINED) rest.len = BYTES_EXAMINED;
        while (rest.len > 0)
            if (may_precede_password(next_word(&rest)) && (k < i || rest.len > 0)) return true;
    }
    return false;
}

/* Returns whether the command runs a script, and args[i] is a key, the number of keys, the script's
 * hash or the function's name. */
static bool is_script_name_or_key(const struct bytes *args, uint32_t n_args, uint32_t i)
{
    const struct command *container, *command = command_find(args, n_args, &container);
    int64_t n_keys;

    if (i == 0 || command == NULL || !command_is_script(command)) return false;
    if (i == 1) return command->id != COMMAND_EVAL && command->id != COMMAND_EVAL_RO;
    return parse_i64(args[2], &n_keys) && (int64_t)i - 2 <= n_keys;
}

/* Returns whether args[i] is a part of the command's name, or a key at a fixed position. */
static bool is_name_or_key(const struct command *command, uint32_t n_args, uint32_t i)
{
    const int64_t first = command->first_key;
    const int64_t last = command->last_key + (command->last_key < 0 ? (int64_t)n_args : 0);

    if (i == 0 || (i == 1 && command_is_subcommand(command))) return true;
    return first > 0 && command_arity_ok(command, n_args) && i >= first && i <= last &&
           (i - first) % command->key_step == 0;
}

static bool is_secret_argument(const struct bytes *args, uint32_t n_args, uint32_t i,
                               bool hides_values)
{
    const struct command *container, *command = command_find(args, n_args, &container);

    if (command == NULL && hides_values) return true;
    /* The name of an unknown subcommand is checked without its parent command. */
    if (command == NULL && container != NULL && i == 1) return is_secret_in_unknown(args + 1, 0);
    if (command == NULL) return is_secret_in_unknown(args, i);
    if (i == 0) return false;
    switch (command->logged) {
    case SHOW_KEYS: return !is_name_or_key(command, n_args, i);
    case SHOW_AS_REDIS:
        if (hides_values || command_is_sennit_only(command))
            return !is_name_or_key(command, n_args, i);
        break;
    case SHOW_ALL: break;
    case SHOW_PROTOCOL: return hides_values || i > 1 || args[1].len > 1;
    case SHOW_SETTINGS: return is_secret_in_config_set(args, i);
    }
    return bytes_equal_nocase(args[0], "acl") && is_secret_in_acl(args, i);
}

/* Returns the position of the command that ACL DRYRUN or COMMAND GETKEYS asks about, or 0
 * for any other command. */
static uint32_t nested_command_index(const struct bytes *args, uint32_t n_args)
{
    static const char *const key_queries[] = {"getkeys", "getkeysandflags", NULL};

    if (n_args < 3) return 0;
    if (bytes_equal_nocase(args[0], "acl") && bytes_equal_nocase(args[1], "dryrun")) return 3;
    return bytes_equal_nocase(args[0], "command") && bytes_is_one_of(args[1], key_queries) ? 2 : 0;
}

struct bytes redact_argument(const struct bytes *args, uint32_t n_args, uint32_t i,
                             struct viewer viewer)
{
    const bool hides_values = viewer.level < SEES_VALUES;
    uint32_t from = nested_command_index(args, n_args);

    check(i < n_args);
    if (viewer.level == SEES_NOTHING) return BYTES_OF(REDACTED);
    if (hides_values && is_script_name_or_key(args, n_args, i)) return args[i];
    if (i < from) from = 0;
    const bool is_nested_twice = from > 0 && nested_command_index(args + from, n_args - from) > 0;
    return is_nested_twice || is_secret_argument(args + from, n_args - from, i - from, hides_values)
               ? BYTES_OF(REDACTED)
               : args[i];
}

uint32_t redact_stored_command(struct private_values command, struct viewer viewer,
                               struct bytes out[STORED_ARGS_MAX])
{
    struct cursor in = cursor_of(private_values_for(command, VIEWER_CLUSTER));
    struct bytes args[STORED_ARGS_MAX];
    uint32_t n = 0;

    while (n < STORED_ARGS_MAX && get_blob(&in, &args[n]))
        n++;
    /* Passwords were hidden before the command was stored. */
    for (uint32_t i = 0; i < n; i++)
        out[i] = viewer.level == SEES_VALUES ? args[i] : redact_argument(args, n, i, viewer);
    return n;
}
