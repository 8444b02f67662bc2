/* SPDX-License-Identifier: Apache-2.0 */
/* Runs requests on three servers in memory for steps.py, and makes callgrind print a count of
 * instructions after each event loop iteration. The servers' budgets of work are divided by the
 * first argument.
 *
 * Each message on the standard input has a u8 action, a u32 length and that many bytes. The program
 * answers a request with a u32 length and the replies. */
#include <malloc.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

#include "memory_cluster.h"
#include "server/server.h"

enum action {
    ACTION_RUN = 'r',   /* Sends a request, which ends with ECHO "the end". */
    ACTION_COUNT = 'c', /* Does the same, and counts the iterations until the servers are idle. */
    ACTION_FORK = 'f',  /* Continues in a child process. */
    ACTION_EXIT = 'x',  /* Ends that process, which undoes its requests. */
    ACTION_DUMP = 'd',  /* Writes a profile of the counted iteration with this u32 number. */
};

enum { WAL_SEGMENT_BYTES = 16 << 20, REPLY_MS_MAX = 100000, SETTLE_MS = 300, STEP_MS = 50 };

static uint32_t divisor, n_iterations, dumped_iteration;
static bool is_counting;

/* ---- the servers' entry points, which the linker redirects to these functions ---- */

#define WRAP(result, name, parameters)                                                             \
    result real_##name parameters __asm__("__real_" #name);                                        \
    result wrap_##name parameters __asm__("__wrap_" #name);                                        \
    result wrap_##name parameters

#define COUNTED(call)                                                                              \
    CALLGRIND_TOGGLE_COLLECT;                                                                      \
    call;                                                                                          \
    CALLGRIND_TOGGLE_COLLECT

WRAP(struct server *, server_new,
     (const struct server_config *config, struct instant now, struct wall_time wall))
{
    struct server_config scaled = *config;

    scaled.mem->limit = 0;
    scaled.limits.value_bytes_max = server_limits_default().value_bytes_max;
    scaled.limits.script_limit_ns = scaled.limits.request_timeout_ns = 300 * NS_PER_SEC;
    scaled.limits.apply_work_max /= divisor;
    scaled.limits.multi_work_max /= divisor;
    return real_server_new(&scaled, now, wall);
}

WRAP(void, server_on_client_data, (struct server * s, struct conn_id conn, size_t len))
{
    COUNTED(real_server_on_client_data(s, conn, len));
}

WRAP(void, server_peer_received, (struct server * s, struct conn_id conn, size_t len))
{
    COUNTED(real_server_peer_received(s, conn, len));
}

WRAP(void, server_on_job_done, (struct server * s, struct kv_job *job, int error))
{
    COUNTED(real_server_on_job_done(s, job, error));
}

WRAP(void, server_end_iteration, (struct server * s, struct server_actions *out))
{
    COUNTED(real_server_end_iteration(s, out));
    if (!is_counting) return;
    (void)VALGRIND_MONITOR_COMMAND("status internal");
    n_iterations++;
    if (n_iterations + 1 == dumped_iteration) CALLGRIND_ZERO_STATS;
    if (n_iterations != dumped_iteration) return;
    CALLGRIND_DUMP_STATS;
    CALLGRIND_STOP_INSTRUMENTATION;
    is_counting = false;
}

/* ---- messages ---- */

/* The input has no buffer, because a parent and its child share it. */
static bool read_input(uint8_t *to, size_t len)
{
    for (ssize_t n; len > 0; to += n, len -= (size_t)n)
        if ((n = read(STDIN_FILENO, to, len)) <= 0) return false;
    return true;
}

static void run_request(struct memory_socket *client, struct bytes request)
{
    const struct bytes end = BYTES_OF("the end\r\n");
    struct buf *replies = &client->unread;
    uint8_t len[sizeof(uint32_t)];

    memory_socket_send(client, request);
    for (uint32_t ms = 0; replies->len < end.len ||
                          memcmp(replies->at + replies->len - end.len, end.at, end.len) != 0;
         ms++) {
        check(ms < REPLY_MS_MAX);
        memory_cluster_run(1);
    }
    for (uint32_t ms = 0; ms < SETTLE_MS; ms += STEP_MS)
        memory_cluster_run(STEP_MS);
    store_u32le(len, (uint32_t)replies->len);
    check(write(STDOUT_FILENO, len, sizeof len) == sizeof len);
    check(write(STDOUT_FILENO, replies->at, replies->len) == (ssize_t)replies->len);
    replies->len = 0;
}

static void fork_and_wait(void)
{
    const pid_t child = fork();
    int status = 0;

    check(child == 0 || (child > 0 && waitpid(child, &status, 0) == child && status == 0));
}

static void *resize_with_realloc(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx, (void)size_old;
    if (size_new > 0) return realloc(old, size_new);
    free(old);
    return NULL;
}

int main(int argc, char **argv)
{
    struct mem mem = {.resize = resize_with_realloc};
    struct buf body = buf_new(&mem);

    check(argc == 2);
    /* As in the server, realloc() does not copy a large block. */
    (void)mallopt(M_MMAP_THRESHOLD, 128 << 10);
    divisor = (uint32_t)strtoul(argv[1], NULL, 10);
    memory_cluster_start(mem, WAL_SEGMENT_BYTES);
    struct memory_socket *client = memory_cluster_connect(0, false);
    for (uint8_t head[1 + sizeof(uint32_t)]; read_input(head, sizeof head); body.len = 0) {
        check(read_input(buf_extend(&body, load_u32le(head + 1)), load_u32le(head + 1)));
        is_counting = head[0] == ACTION_COUNT;
        if (is_counting) CALLGRIND_START_INSTRUMENTATION;
        if (head[0] == ACTION_RUN || is_counting) run_request(client, buf_bytes(&body));
        if (head[0] == ACTION_FORK) fork_and_wait();
        if (head[0] == ACTION_DUMP) dumped_iteration = load_u32le(body.at);
        if (head[0] == ACTION_EXIT) _exit(0);
    }
    return 0;
}
