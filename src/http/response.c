/* SPDX-License-Identifier: Apache-2.0 */
/* Formats HTTP responses. See response.h. */
#include "http/response.h"

static const char common_fields[] =
    "Cache-Control: no-store\r\n"
    "X-Content-Type-Options: nosniff\r\n"
    "Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; "
    "img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'\r\n"
    "Cross-Origin-Resource-Policy: same-origin\r\n"
    "Referrer-Policy: no-referrer\r\n";

void http_response_set_text(struct http_response *response, enum http_status status,
                            const char *text)
{
    response->status = status;
    response->content_type = "text/plain; charset=utf-8";
    response->body.len = 0;
    buf_putf(&response->body, "%s\n", text);
}

void http_response_write(const struct http_response *response, const struct http_request *request,
                         struct buf *out)
{
    buf_putf(out,
             "HTTP/1.1 %d %s\r\nContent-Type: %s\r\nContent-Length: %zu\r\n"
             "Connection: %s\r\n%s",
             (int)response->status, http_status_str(response->status), response->content_type,
             response->body.len, request->keep_alive ? "keep-alive" : "close", common_fields);
    if (response->status == HTTP_STATUS_UNAUTHORIZED)
        buf_putf(out, "WWW-Authenticate: Basic realm=\"sennit\", charset=\"UTF-8\"\r\n");
    if (response->status == HTTP_STATUS_METHOD_NOT_ALLOWED) buf_putf(out, "Allow: GET, HEAD\r\n");
    buf_putf(out, "\r\n");
    if (request->method != HTTP_HEAD) buf_put(out, response->body.at, response->body.len);
}
