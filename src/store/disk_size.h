/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates the disk space that a store needs. */
#pragma once

#include "store/store.h"

/* Returns the estimated size of the checkpoint on disk, plus the size of the memtables. */
uint64_t store_disk_size(const struct store *s);
