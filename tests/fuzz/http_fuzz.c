/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the HTTP module. The first input byte decides whether the server has a password
 * and seeds the choice of split points. The rest is the data from a client. Receiving and
 * sending in pieces must give the same responses as receiving everything in one read. */
#include "base/prng.h"
#include "http/fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void deliver(struct http_fixture *r, uint64_t id, struct bytes data)
{
    http_fixture_input(r, id, data);
    /* Time advances only to serve postponed requests, so nothing times out. */
    while (http_fixture_iterate(r, 0) || http_next_wakeup(&r->s).ns != 0)
        if (http_next_wakeup(&r->s).ns != 0) r->s.now = http_next_wakeup(&r->s);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size < 2) return 0;

    struct http_fixture *r = http_fixture_new(data[0] & 1 ? "p:w" : "");
    struct prng split_prng = prng_seed(data[0]);
    const struct http_fixture_conn *unsplit = &r->connections[0], *split = &r->connections[1];

    http_fixture_open_conn(r, 0);
    deliver(r, 0, (struct bytes){data + 1, size - 1});
    r->send_bytes_max = 300;
    http_fixture_open_conn(r, 1);
    for (size_t from = 1, to; from < size; from = to) {
        to = (size_t)prng_range(&split_prng, from + 1, from + 32 < size ? from + 32 : size);
        deliver(r, 1, (struct bytes){data + from, to - from});
    }
    check(bytes_equal(buf_bytes(&unsplit->received), buf_bytes(&split->received)));
    check(unsplit->is_closed == split->is_closed);
    http_fixture_free(r);
    return 0;
}
