/* SPDX-License-Identifier: Apache-2.0 */
/* Sets the nice value, the policy or the signal mask of background threads. See priority.h. */
#include "host/os/priority.h"

#include <sched.h>
#include <signal.h>
#include <sys/resource.h>
#include <unistd.h>

enum { NICE = 5 };

/* On Linux the nice value is per thread. A failure is ignored, because only latency is
 * affected. */
void thread_lower_priority(void)
{
    (void)setpriority(PRIO_PROCESS, (id_t)gettid(), NICE);
}

/* Does not override a scheduling policy that the operator has set. */
void thread_avoid_preempting(void)
{
    if (sched_getscheduler(0) == SCHED_OTHER)
        (void)sched_setscheduler(0, SCHED_BATCH, &(struct sched_param){0});
}

int thread_create_without_signals(pthread_t *thread, void *(*run)(void *), void *arg)
{
    sigset_t all, before;

    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    const int error = pthread_create(thread, NULL, run, arg);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return error;
}
