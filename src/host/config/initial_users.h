/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the file of the setting initial-users-file. Each line is empty, a comment that begins
 * with #, or `user NAME RULE...` as in Redis' aclfile, which a comment may follow. Each user has
 * one line. The user `default` starts disabled and
 * without permissions, so a cluster that is created with such a file is never open. */
#pragma once

#include "host/config/reload.h"

enum { INITIAL_USERS_BYTES_MAX = 64 * 1024 };

struct initial_users {
    uint8_t record[INITIAL_USERS_BYTES_MAX]; /* In the format of meta/users.h. */
    size_t len;
};

/* Reads the file. On failure, returns false and writes an error without passwords to `why`. */
MUST_USE bool initial_users_load(const char *path, struct initial_users *out,
                                 struct config_error *why);
/* Makes each reload report a file that the next start would refuse. A reload changes no user. */
void initial_users_check_at_reload(struct reload *reload);
