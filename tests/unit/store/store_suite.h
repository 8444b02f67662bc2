/* SPDX-License-Identifier: Apache-2.0 */
/* A test suite for src/store that runs on any storage engine. The suite compares a store
 * with a simple model: an array with one element for each key of a fixed set. */
#pragma once

#include "store/disk/kv.h"

struct suite_engine {
    struct kv kv;
    void *impl;
    void (*open)(struct suite_engine *e);   /* Opens an empty engine. */
    void (*reopen)(struct suite_engine *e); /* Reopens the engine as after a crash. */
    void (*close)(struct suite_engine *e);
    int (*run)(struct suite_engine *e, struct kv_job *job);
    int rounds; /* Number of rounds of random operations. */
};

int suite_run(const struct suite_engine *engine, const char *name);
