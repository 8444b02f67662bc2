/* SPDX-License-Identifier: Apache-2.0 */
/* Implements HEXPIRE, HTTL, HPERSIST and their variants, which manage the TTLs of hash
 * fields. As in Redis, a wrong key type is reported before an invalid argument. */
#include "data/collection/elements.h"

/* The reply codes for a single field. */
enum { NO_FIELD = -2, NO_TTL = -1, CONDITION_NOT_MET = 0, CHANGED = 1, DELETED = 2 };

/* Checks "FIELDS numfields field [field ...]" starting at argument `at`, and begins the
 * reply array. Returns false after replying with an error. */
static bool begin_fields_reply(const struct command_call *call, uint32_t at,
                               enum error_code too_few)
{
    if (!elements_check_fields_args(call, at, too_few)) return false;
    reply_array(call->reply, call->n_args - at - 2);
    return true;
}

static bool parse_field_expiry(const struct command_call *call, int64_t *expires_at_ms)
{
    const enum command_id id = call->command->id;
    const int64_t unit_ms = id == COMMAND_HEXPIRE || id == COMMAND_HEXPIREAT ? 1000 : 1;
    const int64_t from_ms = id == COMMAND_HEXPIRE || id == COMMAND_HPEXPIRE ? call->now.ms : 0;
    const enum error_code error = field_ttl_parse(call->args[2], unit_ms, from_ms, expires_at_ms);

    if (error != ERROR_NONE) eval_reply_error_with_command(call, error);
    return error == ERROR_NONE;
}

/* Returns a field's expiry time, or NO_FIELD or NO_TTL. */
static int64_t field_expiry_or_code(struct elements *e, struct bytes name)
{
    struct tree_element element;

    if (!elements_find(e, name, &element)) return NO_FIELD;
    const int64_t ms = elements_field_expiry_ms(e, name);
    return ms != 0 ? ms : NO_TTL;
}

static int expire_field(struct elements *e, struct bytes name, unsigned condition,
                        int64_t expires_at_ms)
{
    const int64_t old_ms = field_expiry_or_code(e, name);

    if (old_ms == NO_FIELD) return NO_FIELD;
    if (!eval_expire_condition_holds(condition, old_ms > 0 ? old_ms : 0, expires_at_ms))
        return CONDITION_NOT_MET;
    if (expires_at_ms <= call_now_for_expiry(e->call).ms) {
        elements_remove(e, name);
        return DELETED;
    }
    elements_set_field_expiry(e, name, expires_at_ms);
    return CHANGED;
}

/* Implements HEXPIRE, HPEXPIRE, HEXPIREAT and HPEXPIREAT. */
void eval_hexpire(const struct command_call *call)
{
    const unsigned condition = eval_parse_expire_condition(call->args[3]);
    const uint32_t at = condition != 0 ? 4 : 3;
    struct elements e;
    int64_t expires_at_ms;

    if (!elements_open(&e, call, call->args[1], ITEM_HASH)) return;
    const bool ok = parse_field_expiry(call, &expires_at_ms) &&
                    begin_fields_reply(call, at, ERROR_FIELDS_ZERO);
    for (uint32_t i = at + 2; ok && i < call->n_args; i++)
        reply_int(call->reply, expire_field(&e, call->args[i], condition, expires_at_ms));
    elements_close(&e);
}

/* Implements HTTL, HPTTL, HEXPIRETIME and HPEXPIRETIME. Seconds are rounded up, whereas
 * the TTL command rounds to the nearest second. */
void eval_httl(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const int64_t unit_ms = id == COMMAND_HTTL || id == COMMAND_HEXPIRETIME ? 1000 : 1;
    const int64_t from_ms = id == COMMAND_HTTL || id == COMMAND_HPTTL ? call->now.ms : 0;
    struct elements e;

    if (!elements_open(&e, call, call->args[1], ITEM_HASH)) return;
    const bool ok = begin_fields_reply(call, 2, ERROR_FIELDS_NONE);
    for (uint32_t i = 4; ok && i < call->n_args; i++) {
        const int64_t ms = field_expiry_or_code(&e, call->args[i]);
        reply_int(call->reply, ms < 0 ? ms : (ms - from_ms + unit_ms - 1) / unit_ms);
    }
    elements_close(&e);
}

void eval_hpersist(const struct command_call *call)
{
    struct elements e;

    if (!elements_open(&e, call, call->args[1], ITEM_HASH)) return;
    const bool ok = begin_fields_reply(call, 2, ERROR_FIELDS_NONE);
    for (uint32_t i = 4; ok && i < call->n_args; i++) {
        const int64_t ms = field_expiry_or_code(&e, call->args[i]);
        if (ms != NO_FIELD) elements_persist_field(&e, call->args[i]);
        reply_int(call->reply, ms > 0 ? CHANGED : ms);
    }
    elements_close(&e);
}
