/* SPDX-License-Identifier: Apache-2.0 */
/* Lowers the scheduling priority of background threads, so that the event loop runs first
 * when CPUs are scarce. */
#pragma once

/* Lowers the scheduling priority of the calling thread. When the thread competes with the
 * event loop for a CPU, the thread still gets about a quarter of that CPU, because
 * background work such as checkpoints must keep up with writes. */
void thread_lower_priority(void);
/* Keeps the calling thread from preempting another thread when it wakes up. The thread keeps
 * its share of the CPUs, and still starts immediately on an idle CPU. */
void thread_avoid_preempting(void);
