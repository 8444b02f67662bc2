/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and checks the files and directories that the settings name. Nothing is created
 * or changed. */
#pragma once

#include "host/config/config_load.h"

/* A secret is empty if its setting is not given. */
struct config_secrets {
    struct secret password, cluster;
};

/* Reads the password and the cluster secret, and checks that the server would not
 * overlook its data. Each secret file is read only once, so it may be a pipe. */
void config_files_load(const struct config *c, struct config_secrets *out,
                       struct config_problems *problems);
/* Predicts whether a server could open its data directory and its files. A starting
 * server does not need this, because it reports the real failure. */
void config_files_check_access(const struct config *c, struct config_problems *problems);
