/* SPDX-License-Identifier: Apache-2.0 */
/* Maps the path of a request to the function that produces the response. */
#pragma once

#include "http/access.h"

struct status_request;

/* Each class of requests has its own share of the event loop's time, so that scrapes
 * cannot delay health checks. */
enum http_class { HTTP_CLASS_LIVE, HTTP_CLASS_READY, HTTP_CLASS_OTHER, HTTP_CLASSES };

/* One request and its response. */
struct http_exchange {
    struct http_client *client;
    struct http_request request;
    struct http_response response;
    /* The query of the other servers that /api/status is waiting for, or NULL. */
    struct status_request *status;
    struct scrape *scrape; /* The unfinished output of /metrics, or NULL. */
};

/* Returns the class of a request. */
enum http_class http_route_class(const struct http_request *request);
/* Fills in x->response and returns true. Returns false if the response must wait for
 * other servers. The caller then repeats the call in each event loop iteration. */
bool http_serve_request(struct server *s, struct http_exchange *x);
/* Frees the response and cancels any wait, so that `x` can be used again. */
void http_exchange_reset(struct server *s, struct http_exchange *x);
