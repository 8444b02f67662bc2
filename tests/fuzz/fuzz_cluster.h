/* SPDX-License-Identifier: Apache-2.0 */
/* Gives every input of a fuzz target a cluster (memory_cluster.h) in the same state. */
#pragma once

#include "memory_cluster.h"

/* Restores the cluster's first state. The target ends each input with memory_cluster_end(). */
void fuzz_cluster_begin(void);
