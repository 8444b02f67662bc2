/* SPDX-License-Identifier: Apache-2.0 */
/* Types for text that quotes the data of one client, and is stored to be shown to others.
 *
 * Such a text is not a struct bytes, so it cannot be written to a reply, a document or a log by
 * mistake. The only way to read the text is a function that takes a *viewer*, who is the recipient
 * of the output. client_viewer() (route/request/authorize.h) returns the viewer for a client.
 * docs/internals/access-control.md lists the outputs. */
#pragma once

#include "base/bytes.h"

#define REDACTED "(redacted)"

/* What a viewer may see of the keys that a text can concern. Each level includes the lower ones. */
enum viewer_level { SEES_NOTHING = 0, SEES_NAMES, SEES_VALUES };

struct viewer {
    enum viewer_level level;
};

/* A reader without a login, such as a scrape of /metrics. */
#define VIEWER_PUBLIC ((struct viewer){SEES_NOTHING})
/* The server log, the audit log, and whatever all users of the dashboard share. */
#define VIEWER_OPERATOR ((struct viewer){SEES_NAMES})
/* The client that has sent the text. */
#define VIEWER_SENDER ((struct viewer){SEES_VALUES})
/* The server itself, its disk, and the other servers, which keep the text private. */
#define VIEWER_CLUSTER ((struct viewer){SEES_VALUES})

/* A text that may contain key names, but no values. */
struct private_names {
    struct bytes unredacted;
};

/* A text that may also contain values, fields, members or the source of a script. */
struct private_values {
    struct bytes unredacted;
};

/* Holds the bytes of a short struct private_names. */
struct private_names_copy {
    uint8_t len;
    uint8_t unredacted[UINT8_MAX];
};

/* These two functions return the text, or REDACTED if the viewer may not see it. An empty text
 * stays empty. */
static inline struct bytes private_names_for(struct private_names text, struct viewer viewer)
{
    return viewer.level >= SEES_NAMES || text.unredacted.len == 0 ? text.unredacted
                                                                  : BYTES_OF(REDACTED);
}

static inline struct bytes private_values_for(struct private_values text, struct viewer viewer)
{
    return viewer.level >= SEES_VALUES || text.unredacted.len == 0 ? text.unredacted
                                                                   : BYTES_OF(REDACTED);
}

/* Stores `text`, which must fit. */
static inline void private_names_copy_set(struct private_names_copy *copy, struct bytes text)
{
    check(text.len <= sizeof copy->unredacted);
    copy->len = (uint8_t)text.len;
    if (text.len > 0) memcpy(copy->unredacted, text.at, text.len);
}

/* Works like private_names_for(). */
static inline struct bytes private_names_copy_for(const struct private_names_copy *copy,
                                                  struct viewer viewer)
{
    return private_names_for((struct private_names){{copy->unredacted, copy->len}}, viewer);
}

#pragma GCC poison unredacted
