/* SPDX-License-Identifier: Apache-2.0 */
/* Quotes words for a shell, and writes this server's TLS options. See shell_command.h. */
#include "context/shell_command.h"

#include <string.h>

#include "base/utf8.h"
#include "context/context.h"

enum { PATH_TEXT_MAX = 4096 };

bool shell_put_word(struct buf *out, struct bytes word)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                "0123456789_@%+=:,./-";
    bool quoted = word.len == 0;

    if (!utf8_is_printable(word)) return false;
    for (size_t i = 0; i < word.len; i++)
        quoted = quoted || strchr(plain, word.at[i]) == NULL;
    if (quoted) buf_put_u8(out, '\'');
    for (size_t i = 0; i < word.len; i++) {
        if (word.at[i] == '\'')
            buf_putf(out, "'\\''");
        else
            buf_put_u8(out, word.at[i]);
    }
    if (quoted) buf_put_u8(out, '\'');
    return true;
}

bool shell_put_operand(struct buf *out, struct bytes word)
{
    buf_put_u8(out, ' ');
    return word.len > 0 && word.at[0] != '-' && shell_put_word(out, word);
}

static bool host_setting_equals(const struct server *s, const char *name, const char *value)
{
    char text[16];

    return server_read_host_text(s, name, text, sizeof text) && strcmp(text, value) == 0;
}

void shell_put_tls_options(const struct server *s, struct buf *out)
{
    /* The host's value names the setting whose file suits the option, if any does. */
    static const struct {
        const char *option, *host_value;
    } files[] = {
        {"--cacert", "tls_tool_cacert"}, {"--cert", "tls_tool_cert"}, {"--key", "tls_tool_key"}};
    const size_t n = host_setting_equals(s, "tls-auth-clients", "yes") ? 3 : 1;
    char setting[32], path[PATH_TEXT_MAX];

    if (!host_setting_equals(s, "tls-clients", "require")) return;
    buf_putf(out, " --tls");
    for (size_t i = 0; i < n; i++) {
        if (!server_read_host_text(s, files[i].host_value, setting, sizeof setting) ||
            !server_read_host_text(s, setting, path, sizeof path) || path[0] == 0)
            continue;
        const size_t start = out->len;
        buf_putf(out, " %s", files[i].option);
        /* Omit the option if its path cannot be quoted safely. The printed command then fails with
         * an error that names the missing option. */
        if (!shell_put_operand(out, bytes_of_str(path))) out->len = start;
    }
}

void shell_log_tls_options(struct server *s)
{
    struct buf options = buf_new(s->mem);

    shell_put_tls_options(s, &options);
    if (options.len > 0)
        server_log(s, LOG_INFO, "TLS is required, so add to that command:%.*s",
                   BYTES_ARGS(options));
    buf_free(&options);
}
