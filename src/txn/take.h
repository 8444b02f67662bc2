/* SPDX-License-Identifier: Apache-2.0 */
/* take - commands that take elements from one of their keys, which lie in several shards: SMOVE, LMOVE,
 * RPOPLPUSH, LMPOP, ZMPOP, and in MULTI those that would wait elsewhere.
 *   The plan rests (plan.h) on the element and on types alone.  So the size of a
 * collection costs nothing, and writes elsewhere in it are no conflict.
 */
#pragma once

#include "txn/plan.h"

bool take_is(const struct command *command);
plan_fn take_plan;
