/* SPDX-License-Identifier: Apache-2.0 */
/* streams - XREAD and XREADGROUP of streams in several shards: each is read by itself, and the replies are
 * joined. */
#pragma once

#include "txn/plan.h"

bool streams_is(const struct command *command);
plan_fn streams_plan; /* it tells nothing */
void streams_reply(const struct bytes *replies, uint32_t n, struct reply *out);
