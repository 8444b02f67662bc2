/* SPDX-License-Identifier: Apache-2.0 */
/* Sends signed requests to one bucket, and retries them after temporary failures. A client belongs
 * to one thread, and keeps its connection open.
 *
 * When the server refuses the credentials, the client loads them again, and repeats the request if
 * they have changed. That is how temporary credentials are renewed. */
#pragma once

#include <stdatomic.h>

#include "backup/objects/s3/config.h"

enum { S3_HEADERS_MAX = 2, S3_VALUE_MAX = 128 };

/* The header of an object that identifies the upload which has created the object. */
#define S3_WRITER_HEADER "x-amz-meta-sennit-writer"

struct s3_request {
    const char *method;
    const char *name;  /* The object's name without the prefix, or NULL for the bucket. */
    const char *query; /* Encoded and sorted, with an '=' in each parameter. May be NULL. */
    const char *headers[S3_HEADERS_MAX]; /* Each may be NULL. */
    struct bytes body;
    /* If not NULL, a successful reply must contain this XML element. S3 may report an error after
     * it has sent the status 200. */
    const char *result_tag;
    bool needs_etag; /* A successful reply must have an ETag. */
};

struct s3_reply {
    long status; /* 0 if the server has not replied. */
    struct buf body;
    char code[S3_VALUE_MAX]; /* The code of an error, such as NoSuchKey. */
    char etag[S3_VALUE_MAX], writer[S3_VALUE_MAX], content_range[S3_VALUE_MAX],
        bucket_region[S3_VALUE_MAX];
};

struct s3_client {
    const struct s3_config *config;
    const struct curl_library *curl;
    void *handle;
    struct mem mem;
    struct s3_credentials credentials;
    uint32_t retry_ms;
    bool (*is_interrupted)(void); /* As in struct object_store_options. */
    atomic_bool is_stopping;      /* Another thread may set this field to cancel all requests. */
    uint64_t deadline_ms;         /* If not 0, only this time cancels a request. */
    bool has_reached_server;
    struct s3_reply reply; /* The reply to the last request. */
    char error[OBJECT_ERROR_MAX];
};

/* Initializes a client. Returns false, with a message in c->error, if libcurl is missing. Call
 * s3_client_free() in either case. */
MUST_USE bool s3_client_init(struct s3_client *c, const struct s3_config *config,
                             const struct s3_credentials *credentials, uint32_t retry_ms,
                             bool (*is_interrupted)(void));
void s3_client_free(struct s3_client *c);
/* Sets c->error to the location of the object `name`, followed by `why`. Returns `result`. */
enum object_result s3_fail(struct s3_client *c, enum object_result result, const char *name,
                           const char *why);
/* Returns whether the request has succeeded. Otherwise sets c->error, and c->reply has the status
 * and the code. The body of a reply with the status 206 may be only the start of the range. */
MUST_USE bool s3_send(struct s3_client *c, const struct s3_request *request);
