/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit config convert`, which translates a redis.conf. */
#pragma once

struct convert_options {
    const char *password_file; /* The file to create with the password, or NULL. */
    bool only_commands;
};

/* Translates the file at `path` and prints the result. Returns the exit code. */
int config_convert_main(const char *path, const struct convert_options *options);
