/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the stage of a server's startup, so that the host can pass it on to a service manager. */
#pragma once

struct server;

enum server_stage {
    STAGE_RECOVERING, /* The server reads its own disk. */
    STAGE_JOINING,    /* The server is not a member of a cluster yet. */
    /* The server is a member and has recovered its log, but it needs other servers to
     * learn the cluster metadata. */
    STAGE_SYNCING,
    STAGE_SERVING, /* The server accepts clients, with or without a quorum. */
};

enum server_stage server_startup_stage(const struct server *s);
