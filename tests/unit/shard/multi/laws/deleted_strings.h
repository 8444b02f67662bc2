/* SPDX-License-Identifier: Apache-2.0 */
/* Checks law 3 for strings whose bits merge: a deleted string stays out of its successor. */
#pragma once

#include "shard/multi/laws/history.h"

/* Returns whether the merged string has bits both of a deleted string and of its successor.
 * HyperLogLogs are exempt, because the manual guarantees their union. */
bool mixes_deleted_string(const struct key_history *k);
