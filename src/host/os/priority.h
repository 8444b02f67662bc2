/* SPDX-License-Identifier: Apache-2.0 */
/* Lowers the scheduling priority of background threads, so that the event loop runs first
 * when CPUs are scarce. */
#pragma once

/* Lowers the priority of the calling thread. The thread still gets about a quarter of a
 * CPU that the loop also wants, because checkpoints must keep up with writes. */
void priority_lower(void);
