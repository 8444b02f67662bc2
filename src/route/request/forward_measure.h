/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the commands that this server has forwarded, while HOTKEYS is tracking
 * (data/usage/hotkeys.h). Their CPU time here is the time for passing the reply on. */
#pragma once

#include "route/request/request.h"

/* Returns the measurements of `r`, which another server has executed with the result `reply`. The
 * batch is empty for a blocking command, and for a request that takes several steps to decode. */
struct hotkeys_batch forward_measure_begin(struct server *s, struct request *r, struct bytes reply);
/* Adds `batch` to the results, with the time that has passed since `start_ns`. */
void forward_measure_end(struct server *s, struct hotkeys_batch *batch, uint64_t start_ns);
