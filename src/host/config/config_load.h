/* SPDX-License-Identifier: Apache-2.0 */
/* Loads a server's configuration from its config file, its environment and its flags,
 * and reads secret files. */
#pragma once

#include "host/config/config.h"

enum { CONFIG_SECRET_MAX = 1024, CONFIG_FILE_MAX = 1 << 20 };

struct secret {
    uint8_t at[CONFIG_SECRET_MAX];
    size_t len;
};

static inline struct bytes secret_bytes(const struct secret *s)
{
    return (struct bytes){s->at, s->len};
}

/* Fills `c` from the defaults, the config file, the environment and the flags, and
 * validates the result. Adds every error and warning to `problems`. */
void config_load(struct config *c, int n, const char *const *args,
                 struct config_problems *problems);
/* Reads the config file again, and applies the changed lines of the settings for which `may_change`
 * is set. A removed line restores the default. Does nothing without a regular config file. */
MUST_USE bool config_load_changes(struct config *c, const bool may_change[SETTINGS],
                                  struct config_error *why);
/* Appends a text file of at most CONFIG_FILE_MAX bytes to `out`, as UTF-8. Returns NULL, or the
 * reason for a failure. */
MUST_USE const char *config_read_text_file(const char *path, struct buf *out);
/* Reads an entire file of at most `capacity` bytes. Returns false and sets errno on failure, which
 * is EFBIG for a longer file. */
MUST_USE bool config_read_file(const char *path, uint8_t *into, size_t capacity, size_t *len);
/* Reads a password or cluster secret, which is the whole first line of a file, including
 * any spaces and quotes. On failure, returns false and writes an error message to
 * `why`. */
MUST_USE bool secret_load(const char *path, struct secret *out, struct config_error *why);
/* Returns whether the secret has surrounding quotes or spaces, or a leading #. The
 * operator may not have meant those as part of the secret. */
bool secret_looks_mistyped(const struct secret *s);
