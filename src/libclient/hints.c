/* SPDX-License-Identifier: Apache-2.0 */
/* Adds the options of the running command to suggested commands. See hints.h. */
#include "libclient/hints.h"

#include <stdarg.h>
#include <stdatomic.h>
#include <string.h>

#include "context/shell_command.h"
#include "host/os/memory.h"

static struct hint_options current;
static char notes[2048];
static atomic_bool has_printed_notes;

void hints_set_options(const struct hint_options *options)
{
    current = *options;
}

void hints_add_note(const char *format, ...)
{
    const size_t len = strlen(notes);
    char text[1000];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    snprintf(notes + len, sizeof notes - len, "        %s\n", text);
}

void hints_print_notes(FILE *out)
{
    if (!atomic_exchange(&has_printed_notes, true)) fputs(notes, out);
}

static bool logs_in(void)
{
    return current.completed.user != NULL || current.completed.password_file != NULL;
}

static void append_shell_value(struct buf *out, const char *value, const char *placeholder)
{
    if (!shell_put_word(out, bytes_of_str(value))) buf_putf(out, "%s", placeholder);
}

static void append_option(struct buf *out, const char *name, const char *value)
{
    if (value == NULL) return;
    buf_putf(out, " %s ", name);
    append_shell_value(out, value, "VALUE");
}

void hints_append_options(struct buf *out, const struct credential_options *options,
                          bool for_redis_cli)
{
    if (options->tls) buf_putf(out, " --tls");
    append_option(out, "--cacert", options->cacert);
    append_option(out, "--cert", options->cert);
    append_option(out, "--key", options->key);
    append_option(out, "--sni", options->sni);
    append_option(out, "--user", options->user);
    if (!for_redis_cli)
        append_option(out, "--password-file", options->password_file);
    else if (options->user != NULL || options->password_file != NULL)
        buf_putf(out, " --askpass");
}

/* Appends the options with which another sennit command connects like the running one. */
static void append_sennit_options(struct buf *out, bool with_server)
{
    if (with_server) append_option(out, "--server", current.server);
    append_option(out, "--profile", current.profile);
    hints_append_options(out, &current.login, false);
}

/* ---- commands from a server ---- */

/* Removes the first word and the space after it from *text, and returns the word with its
 * quotes. Understands the quoting of shell_put_word(). */
static struct bytes pop_shell_word(struct bytes *text)
{
    bool quoted = false;
    size_t len = 0;

    for (; len < text->len && (quoted || text->at[len] != ' '); len++) {
        if (text->at[len] == '\'') quoted = !quoted;
        if (text->at[len] == '\\' && !quoted && len + 1 < text->len) len++;
    }
    const struct bytes word = {text->at, len};
    len += len < text->len;
    *text = (struct bytes){text->at + len, text->len - len};
    return word;
}

static void append_word(struct buf *out, struct bytes word)
{
    buf_put_u8(out, ' ');
    buf_put(out, word.at, word.len);
}

/* Returns whether `word` is an option that the running command's options replace. If so,
 * removes the option's value from *rest. */
static bool skip_replaced_option(struct bytes word, struct bytes *rest, bool replaces_all)
{
    const bool replaces_tls = replaces_all || current.completed.tls;
    const bool replaces_login = replaces_all || logs_in();

    if ((replaces_tls && bytes_equal_str(word, "--tls")) ||
        (replaces_login && bytes_equal_str(word, "--askpass")))
        return true;
    if ((replaces_tls && (bytes_equal_str(word, "--cacert") || bytes_equal_str(word, "--cert") ||
                          bytes_equal_str(word, "--key"))) ||
        (replaces_login && bytes_equal_str(word, "--password-file"))) {
        pop_shell_word(rest);
        return true;
    }
    return false;
}

struct bytes hints_adapt_command(struct bytes command)
{
    static struct mem mem;
    static struct buf out;
    struct bytes rest = command;
    const struct bytes program = pop_shell_word(&rest);
    const bool is_redis_cli = bytes_equal_str(program, "redis-cli");
    const bool replaces_address = !is_redis_cli && current.is_address_fixed;

    if (!is_redis_cli && !bytes_equal_str(program, "sennit")) return command;
    if (out.mem == NULL) {
        mem = memory_new_allocator(0);
        out = buf_new(&mem);
    }
    buf_set(&out, program);
    /* Insert the current connection options after each server address, where admin/health/remedy.c
     * puts them too. */
    while (rest.len > 0) {
        const struct bytes word = pop_shell_word(&rest);
        if (skip_replaced_option(word, &rest, replaces_address)) continue;
        if (!bytes_equal_str(word, is_redis_cli ? "-p" : "--server")) {
            append_word(&out, word);
            continue;
        }
        const struct bytes address = pop_shell_word(&rest);
        if (!replaces_address) {
            append_word(&out, word);
            append_word(&out, address);
        }
        if (is_redis_cli)
            hints_append_options(&out, &current.completed, true);
        else
            append_sennit_options(&out, replaces_address);
    }
    return buf_bytes(&out);
}

/* ---- errors and advice ---- */

/* Appends the ACL rule that the NOPERM error `denial` shows to be missing. */
static void append_missing_acl_rule(struct buf *out, const char *denial)
{
    static const char before[] = "permissions to run the '";
    const char *command = strstr(denial, before);
    char rule[64] = "alldbs";

    if (command != NULL) {
        command += sizeof before - 1;
        snprintf(rule, sizeof rule, "+%.*s", (int)strcspn(command, "'"), command);
    } else if (strstr(denial, "permissions to access database") == NULL) {
        buf_putf(out, "        the user lacks a key pattern, such as ~orders:* for one "
                      "keyspace or ~* for all keys;\n"
                      "        add the pattern with ACL SETUSER, or use another --user\n");
        return;
    }
    buf_putf(out, "        use another --user, or grant the permission: ACL SETUSER ");
    append_shell_value(out,
                       current.completed.user != NULL   ? current.completed.user
                       : current.completed.cert != NULL ? "USER"
                                                        : "default",
                       "USER");
    buf_put_u8(out, ' ');
    append_shell_value(out, rule, "+COMMAND");
    buf_put_u8(out, '\n');
}

static bool mentions_sennit_command(const char *text)
{
    static const char *const commands[] = {"sennit status", "sennit cluster ", "sennit keyspace ",
                                           "sennit export "};

    for (size_t i = 0; i < sizeof commands / sizeof *commands; i++)
        if (strstr(text, commands[i]) != NULL) return true;
    return false;
}

void hints_print(FILE *out, const char *text)
{
    const char *denial = strstr(text, "NOPERM ");
    struct mem mem = memory_new_allocator(0);
    struct buf lines = buf_new(&mem), options = buf_new(&mem);

    if (denial != NULL) append_missing_acl_rule(&lines, denial);
    if (mentions_sennit_command(text)) append_sennit_options(&options, !strstr(text, "--server"));
    if (options.len > 0)
        buf_putf(&lines, "        add to that command:%.*s\n", BYTES_ARGS(options));
    if (lines.len > 0) fwrite(lines.at, 1, lines.len, out);
    buf_free(&lines);
    buf_free(&options);
}
