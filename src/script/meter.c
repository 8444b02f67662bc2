/* SPDX-License-Identifier: Apache-2.0 */
/* Converts Lua's work into steps and decides when to read the clock; see meter.h. */
#include "script/meter.h"

#include "script/internals.h"

enum {
    /* Maximum Lua instructions between two calls of the Lua hook that checks the script's
     * limits. */
    HOOK_INTERVAL_MAX = 1000,
    /* Maximum bytes that Lua instructions may process between two calls of the hook that
     * checks the script's limits. */
    HOOK_BYTES_MAX = 32 << 20,
    UNTIMED_STEPS_MAX = 1000,
    TIMED_ALLOCATION_BYTES = 4096,
    LONG_STRING_BYTES = 1024,
    SLOTS_PER_STEP = 16,
    LEGACY_WALKED_BYTES_PER_STEP = 256,
};

static bool has_time_limit(const struct script_meter *m)
{
    return m->timer.run_time_ns != NULL;
}

/* Returns whether the Lua hook that checks the limits must examine every instruction. An
 * instruction on a long string can take much longer than others. Without a clock, only
 * the instruction's operands reveal that cost. */
static bool must_hook_every_instruction(const struct script_meter *m)
{
    return m->has_long_string && !has_time_limit(m);
}

static int hook_interval(const struct script_meter *m)
{
    if (must_hook_every_instruction(m)) return 1;
    if (!has_time_limit(m) || m->largest_bytes <= HOOK_BYTES_MAX / HOOK_INTERVAL_MAX)
        return HOOK_INTERVAL_MAX;
    return 1 + (int)(HOOK_BYTES_MAX / m->largest_bytes);
}

/* lua_sethook() restarts Lua's instruction count, so call it only if the interval between
 * hook calls changes. */
static void update_hook_interval(const struct script_meter *m)
{
    if (m->lua != NULL && lua_gethookcount(m->lua) != hook_interval(m))
        lua_sethook(m->lua, m->hook, LUA_MASKCOUNT, hook_interval(m));
}

void meter_begin_run(struct script_meter *m, size_t steps)
{
    m->steps_left = steps;
    m->steps_untimed = 0;
    m->timed_out = false;
    m->largest_bytes = m->largest_saved_bytes;
    m->has_long_string = m->has_saved_long_string;
    if (has_time_limit(m)) m->deadline_ns = m->timer.run_time_ns() + m->timer.limit_ns;
    update_hook_interval(m);
}

void meter_save_baseline(struct script_meter *m)
{
    if (m->legacy) return;
    m->largest_saved_bytes = m->largest_bytes;
    m->has_saved_long_string = m->has_long_string;
}

bool meter_has_time_left(struct script_meter *m)
{
    m->steps_untimed = 0;
    if (has_time_limit(m) && m->timer.run_time_ns() > m->deadline_ns) m->timed_out = true;
    return !m->timed_out;
}

bool meter_charge_steps(struct script_meter *m, size_t steps)
{
    if (steps >= m->steps_left) return false;
    m->steps_left -= steps;
    m->steps_untimed += steps;
    return m->steps_untimed < UNTIMED_STEPS_MAX || meter_has_time_left(m);
}

void meter_extend_limits(struct script_meter *m, size_t steps, uint64_t ns)
{
    if (m->steps_left > 0 && steps <= SIZE_MAX - m->steps_left) m->steps_left += steps;
    m->deadline_ns += ns;
}

bool meter_record_allocation(struct script_meter *m, size_t bytes)
{
    if (bytes > m->largest_bytes) {
        m->largest_bytes = bytes;
        update_hook_interval(m);
    }
    return bytes < TIMED_ALLOCATION_BYTES || meter_has_time_left(m);
}

/* Building a new string allocates memory, so the memory limit restricts that work.
 * Building a string that already exists allocates nothing, because Lua keeps one copy of
 * each string. That work is therefore charged to the instruction limit here. */
void meter_charge_string_lookup(struct script_meter *m, size_t len, size_t compared_bytes)
{
    const size_t steps = compared_bytes / SANDBOX_COPIED_BYTES_PER_STEP;

    if (m->steps_left > 0) m->steps_left -= steps < m->steps_left ? steps : m->steps_left - 1;
    m->steps_untimed += steps;
    if (len < LONG_STRING_BYTES || m->has_long_string) return;
    m->has_long_string = true;
    update_hook_interval(m);
}

/* Returns the cost, in steps (Lua instructions), of reading the value in register `reg`
 * of the running function. The value is compared if `compared` is true, and otherwise
 * converted to a number. */
static size_t operand_steps(lua_State *L, const lua_Debug *frame, int reg, bool compared)
{
    size_t steps = 0;

    if (reg == 0 || lua_getlocal(L, frame, reg) == NULL) return 0;
    if (!compared)
        steps = sandbox_number_parse_steps(L, -1);
    else if (lua_type(L, -1) == LUA_TSTRING)
        steps = lua_objlen(L, -1) / SANDBOX_COMPARED_BYTES_PER_STEP;
    lua_pop(L, 1);
    return steps;
}

size_t meter_hook_steps(const struct script_meter *m, const lua_Debug *frame)
{
    if (!must_hook_every_instruction(m)) return (size_t)lua_gethookcount(m->lua);

    const struct string_operation op = internals_decode_next_instruction(m->lua);
    const size_t a = operand_steps(m->lua, frame, op.registers[0], op.compares);
    const size_t b = operand_steps(m->lua, frame, op.registers[1], op.compares);
    const size_t c = operand_steps(m->lua, frame, op.registers[2], op.compares);
    if (op.compares) return 1 + (a < b ? a : b);
    return 1 + a + b + c;
}

size_t meter_traversal_steps(const struct script_meter *m, int at)
{
    if (m->legacy) return m->largest_bytes / LEGACY_WALKED_BYTES_PER_STEP;
    return internals_table_capacity(m->lua, at) / SLOTS_PER_STEP;
}
