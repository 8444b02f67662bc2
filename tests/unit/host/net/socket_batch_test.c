/* SPDX-License-Identifier: Apache-2.0 */
/* Tests sending and receiving on many sockets with one call (host/net/socket_batch.h). */
#include "host/net/socket_batch.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/check.h"
#include "unit.h"

enum { N_PAIRS = SOCKET_BATCH_MAX, TEXT_BYTES = 100 };

struct socket_pair {
    int local_fd, remote_fd;
    uint8_t text[TEXT_BYTES];
};

static struct socket_pair *open_pairs(void)
{
    struct socket_pair *pairs = calloc(N_PAIRS, sizeof *pairs);

    check(pairs != NULL);
    for (int i = 0; i < N_PAIRS; i++) {
        int pair[2];
        check(socketpair(AF_UNIX, SOCK_STREAM, 0, pair) == 0);
        pairs[i].local_fd = pair[0];
        pairs[i].remote_fd = pair[1];
        memset(pairs[i].text, 'a' + i % 26, TEXT_BYTES);
    }
    return pairs;
}

static void close_pairs(struct socket_pair *pairs)
{
    for (int i = 0; i < N_PAIRS; i++) {
        close(pairs[i].local_fd);
        if (pairs[i].remote_fd >= 0) close(pairs[i].remote_fd);
    }
    free(pairs);
}

/* Runs with a batch of one socket and with a full batch. A batch of one does not use
 * io_uring, so both code paths are tested. */
static void batch_transfers_each_sockets_own_bytes(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= N_PAIRS; n = n == 1 ? N_PAIRS : n + 1) {
        struct socket_batch *b = socket_batch_new();
        struct socket_pair *pairs = open_pairs();
        struct socket_transfer parts[SOCKET_BATCH_MAX];
        uint8_t received[SOCKET_BATCH_MAX][TEXT_BYTES + 1];

        for (uint32_t i = 0; i < n; i++)
            parts[i] = (struct socket_transfer){pairs[i].local_fd, pairs[i].text,
                                                1 + i % TEXT_BYTES, 0};
        socket_batch_send(b, parts, n);
        for (uint32_t i = 0; i < n; i++) {
            assert_int_equal(parts[i].result, 1 + i % TEXT_BYTES);
            parts[i] = (struct socket_transfer){pairs[i].remote_fd, received[i], sizeof received[i],
                                                0};
        }
        socket_batch_receive(b, parts, n);
        for (uint32_t i = 0; i < n; i++) {
            assert_int_equal(parts[i].result, 1 + i % TEXT_BYTES);
            assert_memory_equal(received[i], pairs[i].text, 1 + i % TEXT_BYTES);
        }
        close_pairs(pairs);
        socket_batch_free(b);
    }
}

/* A socket that is not ready returns EAGAIN, and does not block the other sockets of the
 * batch. */
static void unready_socket_does_not_block_batch(void **state)
{
    (void)state;
    static uint8_t large[8 << 20];
    struct socket_batch *b = socket_batch_new();
    struct socket_pair *pairs = open_pairs();
    uint8_t received[3][TEXT_BYTES];

    for (int round = 0; round < 2; round++) {
        struct socket_transfer parts[3] = {
            {pairs[0].local_fd, large, sizeof large, 0},
            {pairs[1].local_fd, pairs[1].text, TEXT_BYTES, 0},
            {pairs[2].local_fd, pairs[2].text, TEXT_BYTES, 0},
        };
        if (round == 0) {
            close(pairs[2].remote_fd);
            pairs[2].remote_fd = -1;
        }
        socket_batch_send(b, parts, 3);
        if (round == 0) assert_true(parts[0].result > 0);
        if (round == 1) assert_int_equal(parts[0].result, -EAGAIN);
        assert_true(parts[0].result < (ssize_t)sizeof large);
        assert_int_equal(parts[1].result, TEXT_BYTES);
        assert_int_equal(parts[2].result, -EPIPE);
    }
    struct socket_transfer parts[3] = {
        {pairs[0].local_fd, received[0], TEXT_BYTES, 0},
        {pairs[1].remote_fd, received[1], TEXT_BYTES, 0},
        {pairs[2].local_fd, received[2], TEXT_BYTES, 0},
    };
    socket_batch_receive(b, parts, 3);
    assert_int_equal(parts[0].result, -EAGAIN);
    assert_int_equal(parts[1].result, TEXT_BYTES);
    assert_int_equal(parts[2].result, 0);
    close_pairs(pairs);
    socket_batch_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(batch_transfers_each_sockets_own_bytes),
        cmocka_unit_test(unready_socket_does_not_block_batch),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
