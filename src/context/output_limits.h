/* SPDX-License-Identifier: Apache-2.0 */
/* The value of the setting client-output-buffer-limit, in the syntax of Redis: one or
 * more groups of the four words "CLASS HARD SOFT SECONDS".
 *
 * The server disconnects a client of the class once its unsent output reaches the hard
 * limit, or has stayed at or above the soft limit for the given seconds. A limit of 0 is
 * disabled. client/buffers.c enforces the limits. */
#pragma once

#include "base/bytes.h"

enum client_class {
    CLIENT_CLASS_NORMAL = 0,
    /* No client is in this class, because servers replicate over peer connections. The
     * class exists so that the configuration of a Redis server is accepted. */
    CLIENT_CLASS_REPLICA,
    CLIENT_CLASS_PUBSUB,
    CLIENT_CLASSES,
};

struct output_limit {
    uint64_t hard_bytes, soft_bytes, soft_seconds;
};

struct output_limits {
    struct output_limit by_class[CLIENT_CLASSES];
};

enum { OUTPUT_LIMITS_TEXT_MAX = 256 };

/* Sets the limits of the classes that `text` names, and keeps those of the other classes.
 * Returns NULL on success. Otherwise changes nothing and returns Redis' error text. */
MUST_USE const char *output_limits_parse(struct bytes text, struct output_limits *limits);
/* Formats the limits of all classes as CONFIG GET does in Redis. */
void output_limits_format(const struct output_limits *limits, char out[OUTPUT_LIMITS_TEXT_MAX]);
