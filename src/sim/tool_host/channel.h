/* SPDX-License-Identifier: Apache-2.0 */
/* The messages between a tool's process and the simulator (tool.h). The tool sends a call, and
 * waits for the result. Each message is a struct and a payload of `len` bytes. */
#pragma once

#include "base/bytes.h"

enum { TOOL_SOCKETS_MAX = 256, TOOL_NO_TIMEOUT = -1 };

enum tool_call_kind {
    CALL_CONNECT = 1, /* The payload is "host:port". */
    CALL_SEND,
    CALL_RECEIVE,
    CALL_POLL, /* The payload of the call and of the result is an array of struct pollfd. */
    CALL_CLOSE,
    CALL_EXIT, /* `number` is the exit code. There is no result. */
};

struct tool_call {
    enum tool_call_kind kind;
    int number; /* The file descriptor. */
    int64_t timeout_ns;
    uint64_t len, result_len_max;
};

struct tool_result {
    int64_t value; /* The result of the system call, or a negated errno. */
    int64_t signal;
    uint64_t now_ns;
    uint64_t len;
};

/* Writes a message. Returns false if the other process has ended. */
bool channel_write(int channel, struct bytes head, struct bytes payload);
/* Reads exactly `len` bytes. Returns false if the other process has ended. */
bool channel_read(int channel, void *into, size_t len);

struct tool_environment {
    int channel;
    uint64_t seed, now_ns;
    int64_t wall_origin_ms; /* The wall-clock time at the virtual time 0. */
};

/* Redirects this process's system calls to the channel, and runs main(arg). */
[[noreturn]] void system_calls_run(struct tool_environment environment,
                                   int (*main)(const void *arg), const void *arg);
