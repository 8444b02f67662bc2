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

static bool is_timed(const struct meter *m)
{
    return m->timer.run_time_ns != NULL;
}

/* Returns whether the Lua hook that checks the limits must examine every instruction. An
 * instruction on a long string can take much longer than others. Without a clock, only
 * the instruction's operands reveal that cost. */
static bool inspects_instructions(const struct meter *m)
{
    return m->has_long_string && !is_timed(m);
}

static int hook_interval(const struct meter *m)
{
    if (inspects_instructions(m)) return 1;
    if (!is_timed(m) || m->largest_bytes <= HOOK_BYTES_MAX / HOOK_INTERVAL_MAX)
        return HOOK_INTERVAL_MAX;
    return 1 + (int)(HOOK_BYTES_MAX / m->largest_bytes);
}

/* lua_sethook() restarts Lua's instruction count, so call it only if the interval between
 * hook calls changes. */
static void update_hook(const struct meter *m)
{
    if (m->lua != NULL && lua_gethookcount(m->lua) != hook_interval(m))
        lua_sethook(m->lua, m->hook, LUA_MASKCOUNT, hook_interval(m));
}

void meter_begin(struct meter *m, size_t steps)
{
    m->steps_left = steps;
    m->steps_untimed = 0;
    m->timed_out = false;
    m->largest_bytes = m->largest_kept_bytes;
    m->has_long_string = m->keeps_long_string;
    if (is_timed(m)) m->deadline_ns = m->timer.run_time_ns() + m->timer.limit_ns;
    update_hook(m);
}

void meter_keep(struct meter *m)
{
    if (m->legacy) return;
    m->largest_kept_bytes = m->largest_bytes;
    m->keeps_long_string = m->has_long_string;
}

bool meter_has_time(struct meter *m)
{
    m->steps_untimed = 0;
    if (is_timed(m) && m->timer.run_time_ns() > m->deadline_ns) m->timed_out = true;
    return !m->timed_out;
}

bool meter_count(struct meter *m, size_t steps)
{
    if (steps >= m->steps_left) return false;
    m->steps_left -= steps;
    m->steps_untimed += steps;
    return m->steps_untimed < UNTIMED_STEPS_MAX || meter_has_time(m);
}

void meter_extend(struct meter *m, size_t steps, uint64_t ns)
{
    if (m->steps_left > 0 && steps <= SIZE_MAX - m->steps_left) m->steps_left += steps;
    m->deadline_ns += ns;
}

bool meter_allocate(struct meter *m, size_t bytes)
{
    if (bytes > m->largest_bytes) {
        m->largest_bytes = bytes;
        update_hook(m);
    }
    return bytes < TIMED_ALLOCATION_BYTES || meter_has_time(m);
}

/* Building a new string allocates memory, so the memory limit restricts that work.
 * Building a string that already exists allocates nothing, because Lua keeps one copy of
 * each string. That work is therefore charged to the instruction limit here. */
void meter_intern(struct meter *m, size_t len, size_t compared_bytes)
{
    const size_t steps = compared_bytes / SANDBOX_COPIED_BYTES_PER_STEP;

    if (m->steps_left > 0) m->steps_left -= steps < m->steps_left ? steps : m->steps_left - 1;
    m->steps_untimed += steps;
    if (len < LONG_STRING_BYTES || m->has_long_string) return;
    m->has_long_string = true;
    update_hook(m);
}

/* Returns the cost, in steps (Lua instructions), of reading the value in register `reg`
 * of the running function. The value is compared if `compared` is true, and otherwise
 * converted to a number. */
static size_t operand_steps(lua_State *L, const lua_Debug *frame, int reg, bool compared)
{
    size_t steps = 0;

    if (reg == 0 || lua_getlocal(L, frame, reg) == NULL) return 0;
    if (!compared)
        steps = sandbox_parse_steps(L, -1);
    else if (lua_type(L, -1) == LUA_TSTRING)
        steps = lua_objlen(L, -1) / SANDBOX_COMPARED_BYTES_PER_STEP;
    lua_pop(L, 1);
    return steps;
}

size_t meter_hook_steps(const struct meter *m, const lua_Debug *frame)
{
    if (!inspects_instructions(m)) return (size_t)lua_gethookcount(m->lua);

    const struct string_operation op = internals_next_operation(m->lua);
    const size_t a = operand_steps(m->lua, frame, op.registers[0], op.compares);
    const size_t b = operand_steps(m->lua, frame, op.registers[1], op.compares);
    const size_t c = operand_steps(m->lua, frame, op.registers[2], op.compares);
    if (op.compares) return 1 + (a < b ? a : b);
    return 1 + a + b + c;
}

size_t meter_walk_steps(const struct meter *m, int at)
{
    if (m->legacy) return m->largest_bytes / LEGACY_WALKED_BYTES_PER_STEP;
    return internals_table_slots(m->lua, at) / SLOTS_PER_STEP;
}
