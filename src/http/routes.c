/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the paths that docs/reference/http.md describes. */
#include "http/routes.h"

#include "admin/health/availability.h"
#include "admin/status/metrics.h"
#include "admin/status/status.h"
#include "base/text.h"
#include "http/assets.h"

static void serve_live(struct server *s, struct http_exchange *x)
{
    (void)s;
    http_response_set_text(&x->response, HTTP_STATUS_OK, "ok");
}

/* Sets an error response unless this server can write to the keyspace `name`. */
static void check_keyspace_writable(struct server *s, struct bytes name,
                                    struct http_response *response)
{
    const struct meta_keyspace *keyspace = meta_keyspace_by_name(&s->meta, name);

    if (keyspace == NULL) {
        http_response_set_text(response, HTTP_STATUS_NOT_FOUND,
                               "no such keyspace; `sennit keyspace list` shows the keyspaces");
        return;
    }
    const char *reason = availability_assess_keyspace(s, keyspace).reason;
    if (reason == NULL && keyspace->policy.mirror) reason = "the keyspace is a read-only mirror";
    if (reason != NULL) http_response_set_text(response, HTTP_STATUS_SERVICE_UNAVAILABLE, reason);
}

static void serve_ready(struct server *s, struct http_exchange *x)
{
    struct bytes query = x->request.query;
    struct buf name = buf_new(s->mem);
    bool has_keyspace = false;

    http_response_set_text(&x->response, HTTP_STATUS_OK, "ok");
    /* A server that is not running may not know the keyspaces yet. */
    while (s->phase == PHASE_RUNNING && x->response.status == HTTP_STATUS_OK &&
           http_query_next_value(&query, "keyspace", &name)) {
        has_keyspace = true;
        check_keyspace_writable(s, buf_bytes(&name), &x->response);
    }
    const char *reason = has_keyspace ? NULL : availability_not_ready_reason(s);
    if (reason != NULL)
        http_response_set_text(&x->response, HTTP_STATUS_SERVICE_UNAVAILABLE, reason);
    buf_free(&name);
}

static void serve_metrics(struct server *s, struct http_exchange *x)
{
    if (x->scrape == NULL) x->scrape = metrics_scrape_start(s, &x->response.body);
    if (!metrics_scrape_continue(x->scrape)) return;
    metrics_scrape_free(x->scrape);
    x->scrape = NULL;
}

static void serve_status(struct server *s, struct http_exchange *x)
{
    if (x->status == NULL) x->status = status_request_start(s, x->client->viewer);
    if (!status_request_poll(s, x->status, &x->response.body)) return;
    status_request_free(s, x->status);
    x->status = NULL;
}

static void serve_events(struct server *s, struct http_exchange *x)
{
    struct bytes query = x->request.query;
    struct buf text = buf_new(s->mem);
    uint64_t after = 0;

    if (http_query_next_value(&query, "after", &text) &&
        !parse_nonnegative_i64(buf_bytes(&text), &after))
        http_response_set_text(&x->response, HTTP_STATUS_BAD_REQUEST,
                               "invalid parameter: after must be an event id, or 0");
    else
        status_write_events_document(s, after, &x->response.body);
    buf_free(&text);
}

static void serve_history(struct server *s, struct http_exchange *x)
{
    status_write_history_document(s, &x->response.body);
}

static const struct http_asset *find_asset(struct bytes path)
{
    if (bytes_equal(path, BYTES_OF("/"))) path = BYTES_OF("/index.html");
    for (const struct http_asset *a = http_assets; a->path != NULL; a++)
        if (bytes_equal(path, bytes_of_str(a->path))) return a;
    return NULL;
}

static void serve_asset(struct server *s, struct http_exchange *x)
{
    const struct http_asset *asset = find_asset(x->request.path);

    (void)s;
    x->response.content_type = asset->content_type;
    buf_put(&x->response.body, asset->content.at, asset->content.len);
}

struct route_row {
    const char *path;
    void (*serve)(struct server *s, struct http_exchange *x);
    enum http_class class;
    bool is_public;           /* The path needs no password and accepts any Host field. */
    const char *content_type; /* NULL if serve() sets the type. */
};

static const struct route_row *find_route(struct bytes path)
{
    static const struct route_row routes[] = {
        {"/livez", serve_live, HTTP_CLASS_LIVE, true, NULL},
        {"/readyz", serve_ready, HTTP_CLASS_READY, true, NULL},
        {"/metrics", serve_metrics, HTTP_CLASS_OTHER, true,
         "text/plain; version=0.0.4; charset=utf-8"},
        {"/api/status", serve_status, HTTP_CLASS_OTHER, false, "application/json"},
        {"/api/events", serve_events, HTTP_CLASS_OTHER, false, "application/json"},
        {"/api/history", serve_history, HTTP_CLASS_OTHER, false, "application/json"},
    };
    static const struct route_row dashboard = {"/", serve_asset, HTTP_CLASS_OTHER, false, NULL};

    for (size_t i = 0; i < sizeof routes / sizeof routes[0]; i++)
        if (bytes_equal(path, bytes_of_str(routes[i].path))) return &routes[i];
    return find_asset(path) != NULL ? &dashboard : NULL;
}

enum http_class http_route_class(const struct http_request *request)
{
    const struct route_row *route = find_route(request->path);

    return route != NULL ? route->class : HTTP_CLASS_OTHER;
}

bool http_serve_request(struct server *s, struct http_exchange *x)
{
    const struct http_request *request = &x->request;
    const struct route_row *route = find_route(request->path);

    x->response.status = HTTP_STATUS_OK;
    if (route != NULL) x->response.content_type = route->content_type;
    if (request->method != HTTP_GET && request->method != HTTP_HEAD)
        http_response_set_text(&x->response, HTTP_STATUS_METHOD_NOT_ALLOWED,
                               "method not allowed: use GET or HEAD");
    else if (route == NULL)
        http_response_set_text(&x->response, HTTP_STATUS_NOT_FOUND,
                               "no such path: use /, /metrics, /livez, /readyz, /api/status, "
                               "/api/events or /api/history");
    else if (x->client->is_certificate_missing && route->class == HTTP_CLASS_OTHER)
        http_response_set_text(&x->response, HTTP_STATUS_FORBIDDEN,
                               "a client certificate is required, because tls-auth-clients "
                               "is yes; only /livez and /readyz need none");
    /* A request that is waiting has already passed the access check. */
    else if (route->is_public || x->status != NULL ||
             http_access_check(s, x->client, request, &x->response))
        route->serve(s, x);
    return x->status == NULL && x->scrape == NULL;
}

void http_exchange_reset(struct server *s, struct http_exchange *x)
{
    if (x->status != NULL) status_request_free(s, x->status);
    if (x->scrape != NULL) metrics_scrape_free(x->scrape);
    x->status = NULL;
    x->scrape = NULL;
    buf_free(&x->response.body);
}
