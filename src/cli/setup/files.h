/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the files of `sennit cluster setup`. A file is named by its folder and its name.
 * On failure, functions return false and write the cause to s->why. */
#pragma once

#include <sys/types.h>

#include "cli/setup/setup.h"

enum { MODE_PRIVATE = 0600, MODE_PUBLIC = 0644, SECRET_DIGITS = 64 };

/* Returns whether folder/name exists. */
bool setup_file_exists(const char *folder, const char *name);
/* Creates a folder that only its owner can enter, unless the folder exists. */
MUST_USE bool setup_make_folder(struct setup *s, const char *folder);
/* Sets *out to the contents of a text file, which are empty after a failure. */
MUST_USE bool setup_read_file(struct setup *s, const char *folder, const char *name,
                              struct bytes *out);
/* Creates or replaces a file atomically and durably. */
MUST_USE bool setup_write_file(struct setup *s, const char *folder, const char *name,
                               struct bytes content, mode_t mode);
/* Writes a private file with 256 random bits as hexadecimal digits, and copies those to `out`. */
MUST_USE bool setup_write_random_secret(struct setup *s, const char *folder, const char *name,
                                        char out[SECRET_DIGITS + 1]);
/* Copies the text file `name` to another folder. Only a certificate becomes public. */
MUST_USE bool setup_copy_file(struct setup *s, const char *from, const char *to, const char *name);
/* Copies the authority's certificate to folder/name. */
MUST_USE bool setup_copy_authority(struct setup *s, const char *folder, const char *name);

/* Calls `visit` for each entry of `folder` in the order of the names, until a call fails. Skips
 * names that begin with a dot. */
MUST_USE bool setup_for_each_entry(struct setup *s, const char *folder,
                                   bool (*visit)(struct setup *s, const char *folder,
                                                 const char *name, void *context),
                                   void *context);
/* If `is_complete`, renames the temporary folder to `name`. Otherwise, or if that fails, deletes
 * the folder and returns false. */
MUST_USE bool setup_publish_folder(struct setup *s, const char *temporary, const char *name,
                                   bool is_complete);

/* Copies the value of the last line `name = value` in `text` to `out`, or an empty text. */
void setup_find_setting(struct bytes text, const char *name, char *out, size_t out_bytes);
/* Returns whether `wanted` is one of the lines of `text`. */
bool setup_text_has_line(struct bytes text, const char *wanted);
