/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the commands of a replica while HOTKEYS is tracking (data/usage/hotkeys.h). The time for
 * which a large request is suspended (steps.h) does not count. */
#pragma once

#include "shard/shard_state.h"

/* Works like command_run(), and stores the measurement in s->eval.measured. */
void measure_run_command(struct shard *s, const struct command_call *call);
/* Adds s->eval.measured to the results, after the last command of a request. */
void measure_end_request(struct shard *s);
/* These are called after and before each step of a large request. */
void measure_on_suspended(struct shard *s);
void measure_on_resumed(struct shard *s);
