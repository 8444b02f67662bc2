/* SPDX-License-Identifier: Apache-2.0 */
/* The body of MESSAGE_FEED, with which a server reads a change feed stream from a replica on
 * another server. docs/internals/wire-format.md describes the encoding. Decoded structs point
 * into the input. */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum feed_message_kind {
    FEED_MESSAGE_QUERY = 1,
    FEED_MESSAGE_RESULT,
    FEED_MESSAGE_CANCEL,  /* The sender of the query no longer needs a result. */
    FEED_MESSAGE_WORKING, /* The query is making progress, but has no result yet. */
    FEED_MESSAGE_END,
};

enum feed_query_flag {
    FEED_QUERY_RAW = 1,
    FEED_QUERY_INFO = 2, /* The query is for XINFO STREAM instead of XREAD. */
    /* The leader's log no longer has the requested entries, so any replica may serve the query. */
    FEED_QUERY_ANY_REPLICA = 4,
    /* The client's timeout is longer than `wait_ms`, so the sender repeats the query after
     * FEED_EMPTY instead of replying to the client. */
    FEED_QUERY_RENEWS = 8,
    /* The remaining flags exist from feature level 5. */
    FEED_QUERY_FULL = 16,
    /* The client may not read these parts of the catalog. */
    FEED_QUERY_OMITS_USERS = 32,
    FEED_QUERY_OMITS_FUNCTIONS = 64,
    /* A replica that lacks the requested snapshot replies FEED_LOG_SHORT instead of starting a new
     * one, because an earlier leader may still have that snapshot. */
    FEED_QUERY_RESUMES = 128,
};

struct feed_query {
    uint8_t flags;
    uint32_t count;   /* The maximum number of entries; at least 1. */
    uint32_t wait_ms; /* How long to wait for an entry. */
    struct bytes id;  /* The id that the client has passed to XREAD. */
    /* The access rules of the client's user, if that user may not read all keys
     * (route/request/authorize.h). Otherwise empty. */
    struct bytes caller;
    uint32_t epoch; /* The option EPOCH, or 0. Since feature level 5. */
    /* The text of meta/feed/feed_prefixes.h, or empty. Since feature level 6. */
    struct bytes prefixes;
};

enum feed_status {
    FEED_ENTRIES = 1, /* `bytes` has `n` stream entries, or `n` fields for XINFO, in RESP. */
    FEED_EMPTY,       /* The stream has no entry after the requested id. */
    FEED_FAILED,      /* `bytes` is a RESP error. */
    FEED_REFUSED,     /* The server cannot serve the query. `leader` may be able to. */
    FEED_LOG_SHORT,   /* The replica's log does not have the entry that follows the requested id. */
    FEED_STATUS_END,
};

struct feed_outcome {
    enum feed_status status;
    struct server_id leader;
    uint32_t n;
    struct bytes bytes;
};

struct feed_message {
    enum feed_message_kind kind;
    uint64_t query_id;           /* Identifies the query on the server that sent it. */
    struct feed_query query;     /* Only in FEED_MESSAGE_QUERY. */
    struct feed_outcome outcome; /* Only in FEED_MESSAGE_RESULT. */
};

/* Appends the message to `out`. The bytes of an outcome come last. */
void feed_message_encode(struct buf *out, const struct feed_message *m);
/* Decodes a message. Returns false and leaves *out unchanged if the message is malformed. */
MUST_USE bool feed_message_decode(struct bytes body, struct feed_message *out);
