/* SPDX-License-Identifier: Apache-2.0 */
/* Reads settings from their three sources. A later source overrides an earlier one:
 *
 *      config file           request-timeout = 2s
 *      environment           SENNIT_REQUEST_TIMEOUT=2s
 *      flags                 --request-timeout 2s
 *
 * Each function continues after an error, and adds every error to `problems`. None of
 * them does I/O. */
#pragma once

#include "host/config/config.h"

/* A `name = value` line of a config file. */
struct config_line {
    struct bytes name;
    struct bytes value;            /* The text after '=', including any quotes and comment. */
    const struct setting *setting; /* The setting that `name` names, or NULL. */
};

/* Splits a line at its first '='. Returns false if the line has no '='. */
MUST_USE bool config_split_line(struct bytes line, struct config_line *out);
/* Returns the hash that config.file_hashes stores for the value of a line. */
uint64_t config_line_value_hash(const struct config_line *line);

/* Applies the lines of the config file c->config_file, whose decoded content is
 * `text`. */
void config_parse_text(struct config *c, struct bytes text, struct config_problems *problems);
/* Applies the SENNIT_* variables in `environment`, a list of "NAME=value" strings that
 * ends with NULL. An empty variable counts as unset. An unknown variable causes a
 * warning. */
void config_parse_environment(struct config *c, const char *const *environment,
                              struct config_problems *problems);
/* Applies command-line flags of the form "--name value" or "--name=value". */
void config_parse_args(struct config *c, int n, const char *const *args,
                       struct config_problems *problems);
