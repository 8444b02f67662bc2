/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how long the CLI's client waits for a reply. The test forks a fake server that
 * replies to PING immediately and to the command SLOW after SLOW_MS. One test suspends
 * that server with SIGSTOP, so that nothing gets a reply. */
#include "libclient/resp_client.h"

#include <arpa/inet.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "unit.h"

enum { TIMEOUT_MS = 100, SLOW_MS = 600, CONNS = 32 };

static void send_reply(int fd, const char *text)
{
    if (send(fd, text, strlen(text), MSG_NOSIGNAL) < 0) _exit(1);
}

[[noreturn]] static void run_fake_server(int listener)
{
    struct pollfd fds[CONNS] = {{.fd = listener, .events = POLLIN}};
    nfds_t n = 1;
    int slow_fd = -1;

    for (int waited_ms = 0;; waited_ms += slow_fd >= 0 ? 10 : 0) {
        poll(fds, n, 10);
        if (slow_fd >= 0 && waited_ms >= SLOW_MS) {
            send_reply(slow_fd, "+DONE\r\n");
            slow_fd = -1;
        }
        for (nfds_t i = 1; i < n; i++) {
            char text[256] = "";
            if ((fds[i].revents & POLLIN) == 0) continue;
            if (recv(fds[i].fd, text, sizeof text - 1, 0) <= 0)
                fds[i].fd = -1;
            else if (strstr(text, "PING") != NULL)
                send_reply(fds[i].fd, "-NOAUTH Authentication required.\r\n");
            else
                slow_fd = fds[i].fd;
        }
        if ((fds[0].revents & POLLIN) != 0 && n < CONNS)
            fds[n++] = (struct pollfd){.fd = accept(listener, NULL, NULL), .events = POLLIN};
    }
}

static struct endpoint server_endpoint = {.host = "127.0.0.1"};
static pid_t server_pid;

static int setup(void **state)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof address;
    const int listener = socket(AF_INET, SOCK_STREAM, 0);

    (void)state;
    if (bind(listener, (const struct sockaddr *)&address, len) != 0 ||
        listen(listener, CONNS) != 0 ||
        getsockname(listener, (struct sockaddr *)&address, &len) != 0)
        return -1;
    server_endpoint.port = ntohs(address.sin_port);
    server_pid = fork();
    if (server_pid == 0) run_fake_server(listener);
    close(listener);
    return server_pid > 0 ? 0 : -1;
}

static int teardown(void **state)
{
    (void)state;
    kill(server_pid, SIGKILL);
    return waitpid(server_pid, NULL, 0) == server_pid ? 0 : -1;
}

static bool call_slow_command(bool strict_timeout)
{
    static const char *const slow[] = {"SLOW"};
    const struct resp_value *reply;
    struct resp_client c;

    assert_true(resp_client_open(&c, &server_endpoint, TIMEOUT_MS, NULL));
    c.strict_timeout = strict_timeout;
    const bool has_reply = resp_client_call(&c, 1, slow, &reply);
    if (has_reply) assert_int_equal(reply->kind, VALUE_SIMPLE);
    if (!has_reply) assert_string_equal(c.error, "timed out waiting for a reply");
    resp_client_close(&c);
    return has_reply;
}

static void client_waits_while_server_replies_to_ping(void **state)
{
    (void)state;
    assert_true(call_slow_command(false));
}

static void strict_timeout_is_not_extended(void **state)
{
    (void)state;
    assert_false(call_slow_command(true));
}

static void client_times_out_on_unresponsive_server(void **state)
{
    (void)state;
    assert_int_equal(kill(server_pid, SIGSTOP), 0);
    assert_false(call_slow_command(false));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(client_waits_while_server_replies_to_ping, setup, teardown),
        cmocka_unit_test_setup_teardown(strict_timeout_is_not_extended, setup, teardown),
        cmocka_unit_test_setup_teardown(client_times_out_on_unresponsive_server, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
