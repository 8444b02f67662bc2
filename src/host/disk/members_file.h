/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the peer addresses of the cluster's other servers in --members-file.
 *
 * A server with an empty data directory and no --join cannot know whether it is new or has
 * lost its disk. The file is kept outside the data directory, so it settles that question:
 * a server that finds the file joins the listed servers and never creates a cluster.
 *
 * A server writes one line in the syntax of --join. It also reads addresses on several lines or
 * between spaces, and comments that begin with #. A server never removes the file, and does not
 * create it while the cluster has no other server. */
#pragma once

#include "host/config/config.h"
#include "host/os/log.h"

struct members_file;

/* Reads the file at `path`, which need not exist. Logs an error and returns NULL if the file
 * is unreadable or malformed, unless the server has data and so does not need the file.
 * `own` is this server's peer address. `path` and `log` must outlive the result. */
struct members_file *members_file_open(const char *path, const struct endpoint *own, bool has_data,
                                       const struct log *log);
/* Returns the addresses that the file had when it was opened, or "" if it did not exist. */
const char *members_file_addresses(const struct members_file *f);
/* Starts to rewrite the file on a thread if the members of the cluster have changed. */
void members_file_update(struct members_file *f, const struct server *server);
/* Waits for a rewrite to end, and frees `f`, which may be NULL. */
void members_file_close(struct members_file *f);
