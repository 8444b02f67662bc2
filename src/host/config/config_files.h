/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and checks the files and directories that the settings name. Nothing is created
 * or changed. */
#pragma once

#include "host/config/config_load.h"
#include "host/config/initial_users.h"

/* A password or cluster secret, and the second one for a rotation. A secret is empty if
 * its setting is not given. */
struct secret_pair {
    struct secret first, second;
};

struct config_secrets {
    struct secret_pair password, cluster;
    struct initial_users users;
};

/* Reads the passwords, the cluster secrets and the initial users, and checks that the server would
 * not overlook its data. A secret file may be a pipe. */
void config_files_load(const struct config *c, struct config_secrets *out,
                       struct config_problems *problems);
/* Reads the secret file that the setting `id` names, if any. Unlike the other functions,
 * this one may run on any thread. After a failure, *out is empty. */
void config_files_load_secret(const struct config *c, enum setting_id id, struct secret *out,
                              struct config_problems *problems);
/* Predicts whether a server could open its data directory and its files. A starting
 * server does not need this, because it reports the real failure. */
void config_files_check_access(const struct config *c, struct config_problems *problems);
