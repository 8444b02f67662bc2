/* SPDX-License-Identifier: Apache-2.0 */
/* Describes how this server process was started. The other servers remember the
 * description, so that they can show the command that starts this server again
 * (admin/health/remedy.h).
 *
 * The first line of the description names the launcher, and each further line is one
 * argument for the launcher's command:
 *
 *      systemd, systemd-user   the unit
 *      kubernetes              the pod
 *      docker                  the container id
 *      command                 the arguments of env(1) that repeat the command line, with
 *                              the working directory and the settings in the environment
 *
 * The description contains no secret: a command line with tls-key-file-pass is not
 * described, and all other settings name only the files that hold secrets. */
#pragma once

#include <stddef.h>

/* Writes the description as a C string. Returns false if the launcher is unknown, or if
 * the description does not fit. */
bool launch_describe(char *out, size_t out_bytes);
