/* SPDX-License-Identifier: Apache-2.0 */
/* Runs functions in child processes, and marks each line of their output with the child's label. A
 * line of JSON gets the label as its field "master". The children end when this process ends. */
#pragma once

#include "host/config/config.h"

struct worker {
    char label[CONFIG_ENDPOINT_TEXT_MAX];
    int (*run)(const void *context, uint32_t index); /* Returns the child's exit code. */
    const void *context;
    uint32_t index;
};

/* Runs the workers concurrently, and returns whether all have exited with 0. Terminates the other
 * workers when one fails, and all workers at SIGINT or SIGTERM. This process must have no other
 * thread. */
MUST_USE bool workers_run(const struct worker *workers, uint32_t n, bool json);
