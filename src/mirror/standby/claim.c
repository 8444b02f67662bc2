/* SPDX-License-Identifier: Apache-2.0 */
/* Gets the fencing tokens for the keyspaces of MODE multi and paxos (meta/mirror_claim.h). See
 * journal.h.
 *
 * MIRROR CLAIM compares nothing, so a replaced process can call it too. Each claim is therefore
 * enclosed by two transactions that rewrite the process's state. The first fails all later
 * transactions of other processes. If the second succeeds, then any process that takes over must
 * claim later, which invalidates this token. */
#include "mirror/standby/journal.h"

/* In a committed journal, the head decides who writes. Outside, two processes may have different
 * journals, so the keyspace's record is rewritten too. */
static enum mirror_result confirm_ownership(struct journal *j, const struct target_keyspace *k)
{
    const bool has_record = k->record.state != RECORD_NONE &&
                            k->record.first_shard == k->first_shard;
    struct buf payload = buf_new(&j->target->mem), plan = buf_new(&j->target->mem);
    struct transaction x = {.head = j->head};

    if (x.head.state == RECORD_NONE) x.head.state = RECORD_AT_CUT;
    if (x.head.state != RECORD_IN_JOURNAL) {
        buf_put_u8(&payload, has_record ? (uint8_t)k->record.state : RECORD_LOADING);
        if (has_record) buf_put(&payload, k->record.body.at, k->record.body.len);
        plan_add(&plan, &(struct operation){.kind = OP_RECORD,
                                            .keyspace = bytes_of_str(k->name),
                                            .payload = buf_bytes(&payload)});
    }
    x.plan = buf_bytes(&plan);
    const enum mirror_result result = transaction_run(j, &x);
    buf_free(&plan);
    buf_free(&payload);
    return result;
}

static enum mirror_result claim_keyspace(struct journal *j, struct target_keyspace *k)
{
    struct target *t = j->target;
    enum mirror_result result = confirm_ownership(j, k);

    if (result != MIRROR_OK) return result;
    result = TARGET_CALL(t, -1, "MIRROR", "CLAIM", k->name);
    if (result == MIRROR_FAILED && mirror_has_target_changed(&t->refusal))
        return target_refresh(t, k);
    if (result != MIRROR_OK) return result;
    const int64_t token = t->reply->integer;
    result = confirm_ownership(j, k);
    if (result != MIRROR_OK) return result;
    k->token = token;
    k->is_token_new = true;
    return MIRROR_OK;
}

enum mirror_result claim_keyspaces(struct journal *j, struct bytes plan)
{
    enum mirror_result result = MIRROR_OK;
    struct target_keyspace *k;
    struct operation op;

    for (struct cursor in = cursor_of(plan); result == MIRROR_OK && plan_next(&in, &op);) {
        result = target_get(j->target, op.keyspace, &k);
        while (result == MIRROR_OK && k->is_mirror && !k->has_leader && k->token == 0 &&
               (op.kind != OP_RECORD || transaction_reports_progress(k, &op)))
            result = claim_keyspace(j, k);
    }
    return result;
}
