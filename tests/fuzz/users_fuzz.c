/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the payload of ACL RESTORE, which is also the stored record of the users. An
 * accepted payload must produce a valid record, and restoring it again must change
 * nothing. */
#include <stdint.h>

#include "mem_test_alloc.h"
#include "meta/users.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct buf run_acl_restore(struct meta *m, struct bytes record, struct bytes payload)
{
    const struct bytes args[] = {BYTES_OF("ACL"), BYTES_OF("RESTORE"), payload};
    struct buf effects = buf_new(m->mem), reply = buf_new(m->mem);

    meta_eval_acl_command(m, record, payload.len % 2 == 1, args, 3, &(struct meta_change){&effects},
                          &(struct reply){&reply, 2});
    check(reply.at[0] == '*' || (reply.at[0] == '-' && effects.len == 0));
    buf_free(&reply);
    return effects;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct bytes payload = {data, size};
    struct mem mem = mem_for_test();
    struct effect stored;
    struct meta m;

    meta_init(&m, &mem, META_FEATURE_LEVEL_MAX);
    struct buf effects = run_acl_restore(&m, BYTES_OF(""), payload);
    struct cursor in = cursor_of(buf_bytes(&effects));
    if (effect_decode(&in, &stored) == EFFECT_OK) {
        check(meta_users_is_valid(stored.value) && meta_users_revision(stored.value) == 1);
        struct buf again = run_acl_restore(&m, stored.value, payload);
        check(again.len == 0);
        buf_free(&again);
    }
    buf_free(&effects);
    meta_free(&m);
    check(mem.used == 0);
    return 0;
}
