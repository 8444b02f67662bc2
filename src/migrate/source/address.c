/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the parser of source addresses. See address.h. */
#include "migrate/source/address.h"

#include <stdio.h>

#include "base/hex.h"
#include "base/text.h"
#include "libclient/reply_text.h"

/* Decodes `text` into at most `size` bytes. Refuses a zero byte, which would shorten the text in
 * the AUTH command. */
static bool percent_decode(struct bytes text, uint8_t *out, size_t size, size_t *len)
{
    *len = 0;
    for (struct cursor in = cursor_of(text); in.at < in.end;) {
        uint32_t byte = *in.at++;
        if ((byte == '%' && !hex_read(&in, 2, &byte)) || byte == 0 || *len == size) return false;
        out[(*len)++] = (uint8_t)byte;
    }
    return true;
}

static const char *parse_login(struct bytes login, struct source_address *out)
{
    const bool has_user = memchr(login.at, ':', login.len) != NULL;
    const struct bytes user = has_user ? next_token(&login, ':') : BYTES_OF("");
    size_t user_len;

    if (!percent_decode(user, (uint8_t *)out->user, SOURCE_USER_MAX, &user_len))
        return "the user must be percent-encoded, and have at most 256 bytes and no zero byte";
    if (!percent_decode(login, out->password.at, sizeof out->password.at, &out->password.len))
        return "the password must be percent-encoded (write % as %25), and have at most 1024 "
               "bytes and no zero byte";
    return NULL;
}

static bool parse_host_and_port(struct bytes text, uint16_t default_port, struct endpoint *out)
{
    char with_port[CONFIG_ENDPOINT_TEXT_MAX + 8];

    if (text.len >= CONFIG_ENDPOINT_TEXT_MAX) return false;
    snprintf(with_port, sizeof with_port, "%.*s:%u", BYTES_ARGS(text), (unsigned)default_port);
    return endpoint_parse(text, out) || endpoint_parse(bytes_of_str(with_port), out);
}

/* Parses the part of a URL after "://". The login ends at the last '@', so that a password may
 * also contain '@' and '/' without encoding. */
static const char *parse_after_scheme(struct bytes rest, uint16_t default_port,
                                      struct source_address *out)
{
    const uint8_t *at_sign = memrchr(rest.at, '@', rest.len);

    if (at_sign != NULL) {
        const size_t login_len = (size_t)(at_sign - rest.at);
        const char *error = parse_login((struct bytes){rest.at, login_len}, out);
        if (error != NULL) return error;
        rest = (struct bytes){at_sign + 1, rest.len - login_len - 1};
    }
    if (memchr(rest.at, '?', rest.len) != NULL || memchr(rest.at, '#', rest.len) != NULL)
        return "parameters after '?' or '#' are not supported; use the --from-... options";
    if (!parse_host_and_port(next_token(&rest, '/'), default_port, &out->server))
        return "the host or the port is invalid; write an IPv6 address in brackets";
    if (rest.len > 0 && (!parse_i64(rest, &out->database) || out->database < 0))
        return "the path must be a database number";
    return NULL;
}

const char *source_address_parse(struct bytes text, uint16_t default_port,
                                 struct source_address *out)
{
    const uint8_t *separator = memmem(text.at, text.len, "://", 3);

    *out = (struct source_address){.database = -1};
    if (separator == NULL)
        return endpoint_parse(text, &out->server)
                   ? NULL
                   : "must be HOST:PORT, such as 127.0.0.1:6379, or a redis:// address";
    const struct bytes scheme = {text.at, (size_t)(separator - text.at)};
    out->uses_tls = bytes_equal_nocase(scheme, "rediss") || bytes_equal_nocase(scheme, "valkeys");
    if (!out->uses_tls && !bytes_equal_nocase(scheme, "redis") &&
        !bytes_equal_nocase(scheme, "valkey"))
        return "the scheme must be redis, rediss, valkey or valkeys";
    return parse_after_scheme((struct bytes){separator + 3, text.len - scheme.len - 3},
                              default_port, out);
}

void source_address_hide_login(char *text)
{
    char *start = strstr(text, "://");

    if (start == NULL) return;
    start += 3;
    const char *at_sign = strrchr(start, '@');
    if (at_sign != NULL) memset(start, '*', (size_t)(at_sign - start));
    /* Some client libraries take the password as a parameter. */
    char *parameters = strchr(start, '?');
    if (parameters != NULL) memset(parameters + 1, '*', strlen(parameters + 1));
}
