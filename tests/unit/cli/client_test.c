/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how long the CLI's client waits for a reply. The test forks a fake server that
 * replies to PING immediately and to the command SLOW after SLOW_MS. One test suspends
 * that server with SIGSTOP, so that nothing gets a reply. */
#include "cli/client.h"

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

static void answer(int fd, const char *text)
{
    if (send(fd, text, strlen(text), MSG_NOSIGNAL) < 0) _exit(1);
}

_Noreturn static void serve(int listener)
{
    struct pollfd fds[CONNS] = {{.fd = listener, .events = POLLIN}};
    nfds_t n = 1;
    int slow = -1;

    for (int waited_ms = 0;; waited_ms += slow >= 0 ? 10 : 0) {
        poll(fds, n, 10);
        if (slow >= 0 && waited_ms >= SLOW_MS) {
            answer(slow, "+DONE\r\n");
            slow = -1;
        }
        for (nfds_t i = 1; i < n; i++) {
            char text[256] = "";
            if ((fds[i].revents & POLLIN) == 0) continue;
            if (recv(fds[i].fd, text, sizeof text - 1, 0) <= 0)
                fds[i].fd = -1;
            else if (strstr(text, "PING") != NULL)
                answer(fds[i].fd, "-NOAUTH Authentication required.\r\n");
            else
                slow = fds[i].fd;
        }
        if ((fds[0].revents & POLLIN) != 0 && n < CONNS)
            fds[n++] = (struct pollfd){.fd = accept(listener, NULL, NULL), .events = POLLIN};
    }
}

static struct endpoint at = {.host = "127.0.0.1"};
static pid_t server;

static int begin(void **state)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof address;
    const int listener = socket(AF_INET, SOCK_STREAM, 0);

    (void)state;
    if (bind(listener, (const struct sockaddr *)&address, len) != 0 ||
        listen(listener, CONNS) != 0 ||
        getsockname(listener, (struct sockaddr *)&address, &len) != 0)
        return -1;
    at.port = ntohs(address.sin_port);
    server = fork();
    if (server == 0) serve(listener);
    close(listener);
    return server > 0 ? 0 : -1;
}

static int end(void **state)
{
    (void)state;
    kill(server, SIGKILL);
    return waitpid(server, NULL, 0) == server ? 0 : -1;
}

static bool ask(bool strict_timeout)
{
    static const char *const slow[] = {"SLOW"};
    const struct resp_value *reply;
    struct resp_client c;

    assert_true(resp_client_open(&c, &at, TIMEOUT_MS, NULL));
    c.strict_timeout = strict_timeout;
    const bool answered = resp_client_call(&c, 1, slow, &reply);
    if (answered) assert_int_equal(reply->kind, VALUE_SIMPLE);
    if (!answered) assert_string_equal(c.error, "timed out waiting for a reply");
    resp_client_close(&c);
    return answered;
}

static void an_answer_is_waited_for_while_the_server_lives(void **state)
{
    (void)state;
    assert_true(ask(false));
}

static void who_is_hasty_waits_no_longer_than_said(void **state)
{
    (void)state;
    assert_false(ask(true));
}

static void a_server_that_says_nothing_at_all_is_given_up(void **state)
{
    (void)state;
    assert_int_equal(kill(server, SIGSTOP), 0);
    assert_false(ask(false));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(an_answer_is_waited_for_while_the_server_lives, begin, end),
        cmocka_unit_test_setup_teardown(who_is_hasty_waits_no_longer_than_said, begin, end),
        cmocka_unit_test_setup_teardown(a_server_that_says_nothing_at_all_is_given_up, begin, end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
