/* SPDX-License-Identifier: Apache-2.0 */
/* Frees what a store has learned about its large collections (page_probe.h), once no command
 * uses them. A shard counts as idle while it only serves reads, so store_trim_idle() keeps that
 * state. */
#pragma once

#include "base/ids.h"
#include "store/store.h"

/* Frees the state of the probes if they were not used for a second. Returns the time at which to
 * call again, or 0 if nothing is left to free. Call this while the shard is idle. */
struct instant store_expire_probes(struct store *s, struct instant now);
