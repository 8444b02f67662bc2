/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the HTTP module. The first input byte decides whether the server has a password
 * and seeds the choice of split points. The rest is the data from a client. Receiving and
 * sending in pieces must give the same responses as receiving everything in one read. */
#include "base/prng.h"
#include "http/rig.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void deliver(struct rig *r, uint64_t id, struct bytes data)
{
    rig_input(r, id, data);
    /* Time advances only to serve postponed requests, so nothing times out. */
    while (rig_iterate(r, 0) || http_next_wakeup(&r->s).ns != 0)
        if (http_next_wakeup(&r->s).ns != 0) r->s.now = http_next_wakeup(&r->s);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size < 2) return 0;

    struct rig *r = rig_new(data[0] & 1 ? "p:w" : "");
    struct prng cuts = prng_seed(data[0]);
    const struct rig_connection *whole = &r->connections[0], *split = &r->connections[1];

    rig_open(r, 0);
    deliver(r, 0, (struct bytes){data + 1, size - 1});
    r->send_bytes_max = 300;
    rig_open(r, 1);
    for (size_t from = 1, to; from < size; from = to) {
        to = (size_t)prng_range(&cuts, from + 1, from + 32 < size ? from + 32 : size);
        deliver(r, 1, (struct bytes){data + from, to - from});
    }
    check(bytes_equal(buf_bytes(&whole->received), buf_bytes(&split->received)));
    check(whole->is_closed == split->is_closed);
    rig_free(r);
    return 0;
}
