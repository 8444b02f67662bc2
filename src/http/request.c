/* SPDX-License-Identifier: Apache-2.0 */
/* Parses HTTP requests and query strings. See request.h. */
#include "http/request.h"

#include <limits.h>

#include "admin/health/facts.h"
#include "base/hex.h"
#include "http/http.h"

static struct bytes span_bytes(struct http_span span, const uint8_t *input)
{
    return (struct bytes){input + span.at, span.len};
}

/* Extends `span` to the end of a piece. The library reports a text in several pieces if
 * the text arrived in several reads. */
static void span_extend(const struct http_reader *r, struct http_span *span, const char *at,
                        size_t len)
{
    const uint32_t offset = (uint32_t)((const uint8_t *)at - r->input);

    if (span->len == 0) span->at = offset;
    span->len = offset + (uint32_t)len - span->at;
}

static int on_request_target(http_parser *parser, const char *at, size_t len)
{
    struct http_reader *r = parser->data;

    span_extend(r, &r->target, at, len);
    return 0;
}

static int on_header_field(http_parser *parser, const char *at, size_t len)
{
    struct http_reader *r = parser->data;

    if (r->in_value) r->field.len = 0;
    r->in_value = false;
    span_extend(r, &r->field, at, len);
    return 0;
}

static void begin_header_value(struct http_reader *r)
{
    const struct bytes field = span_bytes(r->field, r->input);

    r->in_value = true;
    r->value = NULL;
    if (bytes_equal_nocase(field, "host")) {
        r->value = &r->host;
        r->n_hosts++;
    } else if (bytes_equal_nocase(field, "authorization")) {
        r->value = &r->authorization;
    } else if (bytes_equal_nocase(field, "transfer-encoding")) {
        r->has_body = true;
    }
    if (r->value != NULL) r->value->len = 0;
}

static int on_header_value(http_parser *parser, const char *at, size_t len)
{
    struct http_reader *r = parser->data;

    if (!r->in_value) begin_header_value(r);
    if (r->value != NULL) span_extend(r, r->value, at, len);
    return 0;
}

static int on_headers_complete(http_parser *parser)
{
    enum { SKIP_BODY = 1 };
    struct http_reader *r = parser->data;

    if (parser->content_length != 0 && parser->content_length != ULLONG_MAX) r->has_body = true;
    r->keep_alive = http_should_keep_alive(parser) != 0 && !r->has_body;
    return SKIP_BODY;
}

/* Stops the parser, which would otherwise continue with a pipelined request. */
static int on_request_end(http_parser *parser)
{
    struct http_reader *r = parser->data;

    r->is_complete = true;
    http_parser_pause(parser, 1);
    return 0;
}

void http_reader_init(struct http_reader *r)
{
    *r = (struct http_reader){0};
    http_parser_init(&r->parser, HTTP_REQUEST);
    r->parser.data = r;
}

bool http_reader_parse(struct http_reader *r, struct bytes input)
{
    static const http_parser_settings callbacks = {
        .on_url = on_request_target,
        .on_header_field = on_header_field,
        .on_header_value = on_header_value,
        .on_headers_complete = on_headers_complete,
        .on_message_complete = on_request_end,
    };
    const size_t end = input.len < HTTP_HEAD_BYTES_MAX ? input.len : HTTP_HEAD_BYTES_MAX;

    /* Do not call the parser with zero bytes, which it would treat as the end of the stream. */
    if (r->parsed == end) return false;
    r->input = input.at;
    r->parsed += http_parser_execute(&r->parser, &callbacks, (const char *)input.at + r->parsed,
                                     end - r->parsed);
    return r->parser.http_errno != HPE_OK || r->parsed == HTTP_HEAD_BYTES_MAX;
}

static struct http_request invalid_request(enum http_status status, const char *error)
{
    return (struct http_request){.error = error, .error_status = status, .method = HTTP_GET};
}

static struct bytes trimmed_field_value(struct http_span span, const uint8_t *input)
{
    struct bytes value = span_bytes(span, input);

    while (value.len > 0 && (value.at[value.len - 1] == ' ' || value.at[value.len - 1] == '\t'))
        value.len--;
    return value;
}

static struct bytes url_part(const struct http_parser_url *url, enum http_parser_url_fields part,
                             struct bytes target)
{
    return (struct bytes){target.at + url->field_data[part].off, url->field_data[part].len};
}

struct http_request http_reader_get_request(const struct http_reader *r, struct bytes input)
{
    static_assert(HTTP_HEAD_BYTES_MAX == 16384, "update the error text");
    const struct bytes target = span_bytes(r->target, input.at);
    struct http_parser_url url = {0};

    if (!r->is_complete && r->parser.http_errno == HPE_OK)
        return invalid_request(r->field.len == 0 ? HTTP_STATUS_URI_TOO_LONG
                                                 : HTTP_STATUS_REQUEST_HEADER_FIELDS_TOO_LARGE,
                               "request too large: at most 16384 bytes including header fields; "
                               "in a browser, delete the cookies for this host");
    if (!r->is_complete)
        return invalid_request(HTTP_STATUS_BAD_REQUEST,
                               "invalid request: this port serves HTTP/1.1; "
                               "Redis clients must use the client port");
    if (r->parser.http_major != 1)
        return invalid_request(HTTP_STATUS_HTTP_VERSION_NOT_SUPPORTED,
                               "unsupported version: use HTTP/1.1 or HTTP/1.0");
    if (r->n_hosts > 1 || (r->n_hosts == 0 && r->parser.http_minor > 0))
        return invalid_request(HTTP_STATUS_BAD_REQUEST,
                               "invalid request: HTTP/1.1 requires exactly one Host field");
    if (http_parser_parse_url((const char *)target.at, target.len, r->parser.method == HTTP_CONNECT,
                              &url) != 0)
        return invalid_request(HTTP_STATUS_BAD_REQUEST, "invalid request: malformed URL");

    /* A request for a whole URL, as sent to a proxy, overrides the Host field. */
    const struct bytes url_host = url_part(&url, UF_HOST, target);
    const struct bytes path = url_part(&url, UF_PATH, target);
    return (struct http_request){
        .method = (enum http_method)r->parser.method,
        .keep_alive = r->keep_alive,
        .path = path.len > 0 ? path : BYTES_OF("/"),
        .query = url_part(&url, UF_QUERY, target),
        .host = url_host.len > 0 ? url_host : trimmed_field_value(r->host, input.at),
        .authorization = trimmed_field_value(r->authorization, input.at),
    };
}

/* ---- query strings ---- */

/* Appends `text` with each %XX replaced by its byte. Any other % stays as it is. */
static void percent_decode(struct bytes text, struct buf *out)
{
    for (size_t i = 0; i < text.len; i++) {
        struct cursor digits = {text.at + i + 1, text.at + text.len};
        uint32_t byte;
        const bool is_escape = text.at[i] == '%' && hex_read(&digits, 2, &byte);

        buf_put_u8(out, is_escape ? (uint8_t)byte : text.at[i]);
        if (is_escape) i += 2;
    }
}

bool http_query_next_value(struct bytes *query, const char *name, struct buf *value)
{
    while (query->len > 0) {
        struct bytes parameter = pop_item(query, '&');

        if (!bytes_equal(pop_item(&parameter, '='), bytes_of_str(name))) continue;
        value->len = 0;
        percent_decode(parameter, value);
        return true;
    }
    return false;
}
