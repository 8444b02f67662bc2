/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a command-line tool, such as `sennit mirror`, against the simulated clusters.
 *
 * The tools block, so each runs in a child process, with its unchanged code. The linker redirects
 * their system calls for sockets, time and random numbers (system_calls.c) to this module. The
 * simulator waits while a tool computes, and the tool waits while virtual time passes. Only one
 * process runs at a time, so a run stays deterministic. A tool cannot start a thread.
 * Files are real, and are in a temporary directory of the run. */
#pragma once

#include "libclient/cluster_link.h"
#include "sim/tool_host/channel.h"
#include "sim/workloads/sim_conn.h"

/* A path of the run's temporary directory that is the same in every run. */
#define TOOL_DIRECTORY "/proc/self/cwd"

struct tool_socket {
    struct sim_conn conn;
    bool is_closed; /* The server has closed or refused the connection. */
};

struct tool {
    bool is_running;
    int exit_code; /* -1 if the tool was killed. */
    char name[24];

    /* The remaining fields are private. */
    struct world *world, *source;
    pid_t pid;
    int channel, output_fd, pending_signal;
    struct tool_socket *sockets[TOOL_SOCKETS_MAX]; /* Indexed by the tool's file descriptor. */
    struct tool_call call;                         /* The call in which the tool is waiting. */
    struct buf payload, output;
    const char *fatal_text; /* See tool_kill_at_text(). */
    uint32_t n_passes;
    uint64_t deadline_ns, suspended_until_ns, timer_id;
};

/* Starts a process that runs main(arg). The tool can reach the cluster `w`, on whose timeline it
 * runs, and the cluster `source`. The result is never freed. */
struct tool *tool_start(struct world *w, struct world *source, const char *name,
                        int (*main)(const void *arg), const void *arg);
/* Ends the process immediately. Does nothing if `t` is NULL or has ended. */
void tool_kill(struct tool *t);
/* Sends SIGTERM, which arrives when the tool's current call returns. */
void tool_terminate(struct tool *t);
/* Stops the process for this long, as SIGSTOP and SIGCONT would. */
void tool_suspend(struct tool *t, uint64_t duration_ns);
/* Kills the process when it is about to send `text`, after it has done so `n_passes` times. */
void tool_kill_at_text(struct tool *t, const char *text, uint32_t n_passes);
/* Returns everything that the tool has printed to stdout and stderr. */
const char *tool_output(struct tool *t);
/* Returns the address of a machine's server, as the option --server would give it. */
struct cli_target tool_address(const struct machine *m);
