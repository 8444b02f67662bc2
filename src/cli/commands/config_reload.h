/* SPDX-License-Identifier: Apache-2.0 */
/* `sennit config reload` makes one running server read its files again, and prints the result. */
#pragma once

/* Runs the command with the arguments after "reload", and returns the exit code. */
int config_reload_main(int n, const char *const *args);
