/* SPDX-License-Identifier: Apache-2.0 */
/* The entry point of `sennit cluster setup`. setup.h describes the files that it writes. */
#pragma once

/* Runs the command with the arguments after "setup", and returns the exit code. */
int command_cluster_setup(int n, const char *const *args);
