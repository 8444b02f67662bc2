/* SPDX-License-Identifier: Apache-2.0 */
/* Tests sending and receiving on many sockets with one call (host/net/socket_batch.h). A
 * "line" is a connected pair of sockets. */
#include "host/net/socket_batch.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/check.h"
#include "unit.h"

enum { PAIRS = SOCKET_BATCH_MAX, TEXT = 100 };

struct line {
    int near, far;
    uint8_t text[TEXT];
};

static struct line *lines_open(void)
{
    struct line *lines = calloc(PAIRS, sizeof *lines);

    check(lines != NULL);
    for (int i = 0; i < PAIRS; i++) {
        int pair[2];
        check(socketpair(AF_UNIX, SOCK_STREAM, 0, pair) == 0);
        lines[i].near = pair[0];
        lines[i].far = pair[1];
        memset(lines[i].text, 'a' + i % 26, TEXT);
    }
    return lines;
}

static void lines_close(struct line *lines)
{
    for (int i = 0; i < PAIRS; i++) {
        close(lines[i].near);
        if (lines[i].far >= 0) close(lines[i].far);
    }
    free(lines);
}

/* Runs with a batch of one socket and with a full batch. A batch of one does not use
 * io_uring, so both code paths are tested. */
static void each_line_gets_its_own(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= PAIRS; n = n == 1 ? PAIRS : n + 1) {
        struct socket_batch *b = socket_batch_new();
        struct line *lines = lines_open();
        struct socket_transfer parts[SOCKET_BATCH_MAX];
        uint8_t back[SOCKET_BATCH_MAX][TEXT + 1];

        for (uint32_t i = 0; i < n; i++)
            parts[i] = (struct socket_transfer){lines[i].near, lines[i].text, 1 + i % TEXT, 0};
        socket_batch_send(b, parts, n);
        for (uint32_t i = 0; i < n; i++) {
            assert_int_equal(parts[i].result, 1 + i % TEXT);
            parts[i] = (struct socket_transfer){lines[i].far, back[i], sizeof back[i], 0};
        }
        socket_batch_receive(b, parts, n);
        for (uint32_t i = 0; i < n; i++) {
            assert_int_equal(parts[i].result, 1 + i % TEXT);
            assert_memory_equal(back[i], lines[i].text, 1 + i % TEXT);
        }
        lines_close(lines);
        socket_batch_free(b);
    }
}

/* A socket that is not ready returns EAGAIN, and does not block the other sockets of the
 * batch. */
static void nothing_waits(void **state)
{
    (void)state;
    static uint8_t much[8 << 20];
    struct socket_batch *b = socket_batch_new();
    struct line *lines = lines_open();
    uint8_t back[3][TEXT];

    for (int round = 0; round < 2; round++) {
        struct socket_transfer parts[3] = {
            {lines[0].near, much, sizeof much, 0},
            {lines[1].near, lines[1].text, TEXT, 0},
            {lines[2].near, lines[2].text, TEXT, 0},
        };
        if (round == 0) {
            close(lines[2].far);
            lines[2].far = -1;
        }
        socket_batch_send(b, parts, 3);
        if (round == 0) assert_true(parts[0].result > 0);
        if (round == 1) assert_int_equal(parts[0].result, -EAGAIN);
        assert_true(parts[0].result < (ssize_t)sizeof much);
        assert_int_equal(parts[1].result, TEXT);
        assert_int_equal(parts[2].result, -EPIPE);
    }
    struct socket_transfer parts[3] = {
        {lines[0].near, back[0], TEXT, 0},
        {lines[1].far, back[1], TEXT, 0},
        {lines[2].near, back[2], TEXT, 0},
    };
    socket_batch_receive(b, parts, 3);
    assert_int_equal(parts[0].result, -EAGAIN);
    assert_int_equal(parts[1].result, TEXT);
    assert_int_equal(parts[2].result, 0);
    lines_close(lines);
    socket_batch_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_line_gets_its_own),
        cmocka_unit_test(nothing_waits),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
