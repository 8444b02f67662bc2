/* SPDX-License-Identifier: Apache-2.0 */
/* Parses one HTTP request incrementally, with the http-parser library.
 *
 * The caller keeps the received bytes in one buffer that starts with the request. The
 * reader stores only offsets, so the buffer may move between calls. No path takes a
 * request body, so a body is never read: the connection closes after the response. */
#pragma once

#include <http_parser.h>

#include "base/buf.h"

struct http_span {
    uint32_t at, len;
};

struct http_reader {
    http_parser parser;
    const uint8_t *input; /* Valid only during http_reader_parse(). */
    size_t parsed;        /* Number of bytes of the input that belong to the request. */
    struct http_span target, field, host, authorization;
    /* Where the value of the current header field is stored, or NULL to ignore it. */
    struct http_span *value;
    uint32_t n_hosts;
    bool in_value, has_body, keep_alive, is_complete;
};

/* A parsed request. The slices point into the input. */
struct http_request {
    /* For an invalid request: the reason and the status of the response. Else NULL. */
    const char *error;
    enum http_status error_status;
    enum http_method method;
    bool keep_alive;
    struct bytes path, query, host, authorization;
};

/* Prepares the reader for a new request. */
void http_reader_init(struct http_reader *r);
/* Parses the bytes that were appended to `input` since the last call. Returns true if the
 * request is complete or invalid, and false if more input is needed. */
bool http_reader_parse(struct http_reader *r, struct bytes input);
/* Returns the request, after http_reader_parse() has returned true. */
struct http_request http_reader_get_request(const struct http_reader *r, struct bytes input);

/* Finds the next parameter `name` in a query string, and advances *query past it. Returns
 * false if there is none. Otherwise replaces the contents of `value` with the parameter's
 * percent-decoded value. */
bool http_query_next_value(struct bytes *query, const char *name, struct buf *value);
