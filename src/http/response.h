/* SPDX-License-Identifier: Apache-2.0 */
/* Builds HTTP responses. Every response forbids caching and content sniffing, and has a
 * Content-Security-Policy that allows only the dashboard's own files. */
#pragma once

#include "http/request.h"

struct http_response {
    enum http_status status;
    const char *content_type;
    struct buf body;
};

/* Sets the status, and replaces the body with one line of plain text. */
void http_response_set_text(struct http_response *response, enum http_status status,
                            const char *text);
/* Appends the response to `out` as the reply to `request`. */
void http_response_write(const struct http_response *response, const struct http_request *request,
                         struct buf *out);
