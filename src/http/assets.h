/* SPDX-License-Identifier: Apache-2.0 */
/* The files of src/http/dashboard, which tools/embed.sh compiles into the binary. */
#pragma once

#include "base/bytes.h"

struct http_asset {
    const char *path; /* The URL path, such as "/dashboard.js". */
    const char *content_type;
    struct bytes content;
};

/* All files. The element after the last file has a NULL path. */
extern const struct http_asset http_assets[];
