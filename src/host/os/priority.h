/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps background threads from disturbing the main thread. They get a lower priority when CPUs are
 * scarce, and handle no signals. */
#pragma once

#include <pthread.h>

/* Lowers the scheduling priority of the calling thread. When the thread competes with the
 * event loop for a CPU, the thread still gets about a quarter of that CPU, because
 * background work such as checkpoints must keep up with writes. */
void thread_lower_priority(void);
/* Keeps the calling thread from preempting another thread when it wakes up. The thread keeps
 * its share of the CPUs, and still starts immediately on an idle CPU. */
void thread_avoid_preempting(void);
/* Works like pthread_create(), but the new thread blocks all signals, so that signals reach the
 * caller's thread. */
int thread_create_without_signals(pthread_t *thread, void *(*run)(void *), void *arg);
