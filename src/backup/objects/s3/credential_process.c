/* SPDX-License-Identifier: Apache-2.0 */
/* Starts the command and reads its output, within a time limit. See credential_process.h. */
#include "backup/objects/s3/credential_process.h"

#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include "backup/objects/s3/text.h"
#include "backup/objects/secret_file.h"
#include "host/os/memory.h"
#include "libclient/retry.h"

enum { TIMEOUT_MS = 60000, POLL_MS = 10, OUTPUT_BYTES_MAX = 64 << 10 };

static bool spawn_shell(char *command, int output_fd, pid_t *pid)
{
    char shell[] = "/bin/sh", option[] = "-c";
    char *const args[] = {shell, option, command, NULL};
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t no_signals;

    posix_spawn_file_actions_init(&files);
    posix_spawn_file_actions_adddup2(&files, output_fd, STDOUT_FILENO);
    posix_spawn_file_actions_addopen(&files, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
    posix_spawn_file_actions_addopen(&files, STDERR_FILENO, "/dev/null", O_WRONLY, 0);
    /* The child would otherwise inherit the signal mask of the upload thread. */
    sigemptyset(&no_signals);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigmask(&attributes, &no_signals);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
    const int error = posix_spawn(pid, shell, &files, &attributes, args, environ);
    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&files);
    return error == 0;
}

/* Collects the output until the process has ended. `fd` does not block. */
static const char *collect_output(int fd, pid_t pid, struct buf *out)
{
    const struct retry limit = retry_begin(TIMEOUT_MS, POLL_MS);
    int status;

    buf_reserve(out, OUTPUT_BYTES_MAX);
    do {
        const pid_t ended = waitpid(pid, &status, WNOHANG);
        ssize_t n;
        while ((n = read(fd, out->at + out->len, OUTPUT_BYTES_MAX - out->len)) > 0)
            out->len += (size_t)n;
        if (ended < 0) return "has an unknown exit code";
        if (ended == pid) return status == 0 ? NULL : "has failed";
    } while (out->len < OUTPUT_BYTES_MAX && retry_wait(&limit));
    kill(pid, SIGKILL);
    waitpid(pid, &status, 0);
    return out->len < OUTPUT_BYTES_MAX ? "has not ended within a minute" : "prints too much";
}

static const char *run_command(char *command, struct buf *out)
{
    const char *problem = "cannot be started";
    int fds[2];
    pid_t pid;

    if (pipe2(fds, O_CLOEXEC) != 0) return problem;
    if (fcntl(fds[0], F_SETFL, O_NONBLOCK) == 0 && spawn_shell(command, fds[1], &pid))
        problem = collect_output(fds[0], pid, out);
    close(fds[0]);
    close(fds[1]);
    return problem;
}

const char *credential_process_run(struct bytes command, struct s3_credentials *out)
{
    struct mem mem = memory_malloc_allocator();
    struct buf text = buf_new(&mem), output = buf_new(&mem);

    buf_put(&text, command.at, command.len);
    buf_put_u8(&text, 0);
    const char *problem = run_command((char *)text.at, &output);
    const struct bytes json = buf_bytes(&output);

    *out = (struct s3_credentials){0};
    s3_json_text(json, "AccessKeyId", out->id, sizeof out->id, &mem);
    s3_json_text(json, "SecretAccessKey", out->secret, sizeof out->secret, &mem);
    s3_json_text(json, "SessionToken", out->token, sizeof out->token, &mem);
    if (problem == NULL && (out->id[0] == 0 || out->secret[0] == 0))
        problem = "has not printed JSON with AccessKeyId and SecretAccessKey";
    secret_free(&text);
    secret_free(&output);
    return problem;
}
