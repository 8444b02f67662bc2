/* SPDX-License-Identifier: Apache-2.0 */
/* The Lua sandbox: an arena allocator whose contents are restored after each run, and the
 * enforcement of limits. See sandbox.h. */
#include "script/sandbox.h"

#include <lauxlib.h>
#include <stdalign.h>
#include <stdio.h>

#include "base/ids.h"
#include "script/internals.h"
#include "script/library.h"
#include "script/meter.h"

enum {
    /* Size of a chunk of the Lua state's memory. One chunk holds the standard library and
     * the allocations of a small script. */
    ARENA_CHUNK_BYTES = 64 * 1024,
    /* Cost of one pcall() in Lua instructions, including catching an error. */
    STEPS_PER_PCALL = 20,
    /* Maximum number of times that xpcall() calls an error handler that keeps failing.
     * Standard Lua gives up after roughly as many calls. */
    HANDLER_CALLS_MAX = 200,
    LOAD_BYTES_MAX = 16 << 20,
    /* Maximum number of the keywords `and`, `or`, `elseif` and `break` in one script,
     * because long chains of them compile slowly. See count_jump_keywords(). */
    JUMPS_MAX = 8192,
    ERROR_TEXT_MAX = 250,
};

#define TIMEOUT_ERROR_FORMAT                                                                       \
    "the script ran for more than %d ms; split the work, or raise busy-reply-threshold"

/* One chunk of the arena that holds the Lua state. Memory is allocated from front to back, and
 * single allocations are never freed. */
struct arena_chunk {
    struct arena_chunk *prev;
    size_t size, used;
    /* Number of bytes at the start of this chunk of Lua memory that belong to the
     * sandbox's initial state. Those bytes are restored from `saved` after each script
     * run. */
    size_t saved_bytes;
    uint8_t *saved;
    alignas(max_align_t) uint8_t at[];
};

struct sandbox {
    struct mem *mem;
    struct arena_chunk *top;
    struct script_meter meter;
    size_t bytes_left;
    /* An allocation was refused because time ran out. Lua reports that as "not enough
     * memory", so the error text must be replaced. */
    bool allocation_timed_out;
    lua_State *lua;
};

static void *arena_alloc(struct sandbox *b, size_t size)
{
    size = (size + alignof(max_align_t) - 1) & ~(alignof(max_align_t) - 1);
    if (b->top == NULL || b->top->size - b->top->used < size) {
        struct arena_chunk *p = mem_alloc(b->mem, sizeof *p + ARENA_CHUNK_BYTES + size);
        *p = (struct arena_chunk){.prev = b->top, .size = ARENA_CHUNK_BYTES + size};
        b->top = p;
    }
    b->top->used += size;
    return b->top->at + b->top->used - size;
}

/* The allocator callback for Lua. Lua requires that shrinking never fails. */
static void *sandbox_realloc(void *ctx, void *old, size_t size_old, size_t size)
{
    struct sandbox *b = ctx;

    if (size <= size_old) return size > 0 ? old : NULL;
    if (size > b->bytes_left || !meter_record_allocation(&b->meter, size)) {
        b->meter.steps_left = 0;
        b->allocation_timed_out = b->meter.timed_out;
        return NULL;
    }
    b->bytes_left -= size;
    void *allocated = arena_alloc(b, size);
    if (size_old > 0) memcpy(allocated, old, size_old);
    return allocated;
}

static struct sandbox *sandbox_of(lua_State *L)
{
    void *b;

    lua_getallocf(L, &b);
    return b;
}

/* The linker makes Lua call this function instead of luaS_newlstr(); see internals.h. */
__attribute__((used)) void *sandbox_create_string(lua_State *L, const char *text,
                                                  size_t len) __asm__("__wrap_luaS_newlstr");

void *sandbox_create_string(lua_State *L, const char *text, size_t len)
{
    size_t compared_bytes = 0;

    if (len < INTERNALS_SAMPLED_LEN || lua_getallocf(L, NULL) != sandbox_realloc ||
        sandbox_is_legacy(L))
        return internals_intern_sampled(L, text, len);
    void *string = internals_intern_string(L, text, len, &compared_bytes);
    meter_charge_string_lookup(&sandbox_of(L)->meter, len, compared_bytes);
    return string;
}

bool sandbox_is_legacy(lua_State *L)
{
    return sandbox_of(L)->meter.legacy;
}

int sandbox_abort_script(lua_State *L, const char *why)
{
    lua_Debug at;
    int level = 0; /* Stack level of the innermost function that has line numbers. */

    sandbox_of(L)->meter.steps_left = 0;
    while (lua_getstack(L, level, &at) && lua_getinfo(L, "l", &at) && at.currentline < 0)
        level++;
    luaL_where(L, level);
    lua_pushstring(L, why);
    lua_concat(L, 2);
    return lua_error(L);
}

bool sandbox_was_aborted(const struct sandbox *b)
{
    return b->meter.steps_left == 0;
}

static void stop_at_limit(lua_State *L)
{
    const struct script_meter *m = &sandbox_of(L)->meter;
    char why[ERROR_TEXT_MAX] = "too many steps";

    if (m->timed_out)
        snprintf(why, sizeof why, TIMEOUT_ERROR_FORMAT, (int)(m->timer.limit_ns / NS_PER_MS));
    sandbox_abort_script(L, why);
}

void sandbox_charge_steps(lua_State *L, size_t steps)
{
    if (!meter_charge_steps(&sandbox_of(L)->meter, steps)) stop_at_limit(L);
}

void sandbox_extend_limits(lua_State *L, size_t steps, uint64_t ns)
{
    meter_extend_limits(&sandbox_of(L)->meter, steps, ns);
}

void sandbox_charge_unless_legacy(lua_State *L, size_t steps)
{
    if (steps > 0 && !sandbox_is_legacy(L)) sandbox_charge_steps(L, steps);
}

void sandbox_charge_traversal(lua_State *L, int at)
{
    sandbox_charge_steps(L, meter_traversal_steps(&sandbox_of(L)->meter, at));
}

size_t sandbox_number_parse_steps(lua_State *L, int at)
{
    if (lua_type(L, at) != LUA_TSTRING) return 0;
    return strspn(lua_tostring(L, at), "0123456789abcdefABCDEFxX.+- \f\n\r\t\v") /
           SANDBOX_PARSED_BYTES_PER_STEP;
}

void sandbox_enforce_time_limit(lua_State *L)
{
    if (!meter_has_time_left(&sandbox_of(L)->meter)) stop_at_limit(L);
}

static void on_instruction_hook(lua_State *L, lua_Debug *frame)
{
    sandbox_charge_steps(L, meter_hook_steps(&sandbox_of(L)->meter, frame));
    sandbox_enforce_time_limit(L);
}

/* Makes a protected Lua call. Returns false if the call failed, with the error on top of
 * the stack. If the run was stopped by a limit, raises the error again, so that a script
 * cannot catch it. */
static bool protected_call(lua_State *L, int n_args, int n_results)
{
    sandbox_charge_steps(L, STEPS_PER_PCALL);
    const bool ok = lua_pcall(L, n_args, n_results, 0) == 0;
    if (!ok && sandbox_was_aborted(sandbox_of(L))) lua_error(L);
    return ok;
}

int sandbox_pcall(lua_State *L)
{
    luaL_checkany(L, 1);
    lua_pushboolean(L, protected_call(L, lua_gettop(L) - 1, LUA_MULTRET));
    lua_insert(L, 1);
    return lua_gettop(L);
}

/* Replaces the error on top of the stack with the result of xpcall()'s handler. As in
 * Lua, a handler that fails is called again with its own error. */
static void run_error_handler(lua_State *L, int handler)
{
    for (int i = 0; i < HANDLER_CALLS_MAX; i++) {
        lua_pushvalue(L, handler);
        lua_insert(L, -2);
        if (protected_call(L, 1, 1)) return;
    }
    lua_pop(L, 1);
    lua_pushliteral(L, "error in error handling");
}

/* Unlike Lua's xpcall(), this function calls the error handler after the stack is
 * unwound. Lua calls the handler where the error is raised. An error for the instruction
 * limit is raised inside the hook that counts instructions, and there the handler's own
 * instructions would not be counted. Scripts cannot see the difference, because they have
 * no `debug` library. */
int sandbox_xpcall(lua_State *L)
{
    luaL_checkany(L, 2);
    lua_settop(L, 2);
    lua_insert(L, 1);
    const bool ok = protected_call(L, 0, LUA_MULTRET);
    if (!ok) run_error_handler(L, 1);
    lua_pushboolean(L, ok);
    lua_replace(L, 1);
    return lua_gettop(L);
}

static void save_state(struct sandbox *b)
{
    meter_save_baseline(&b->meter);
    for (struct arena_chunk *p = b->top; p != NULL; p = p->prev) {
        p->saved = mem_resize(b->mem, p->saved, p->saved_bytes, p->used);
        p->saved_bytes = p->used;
        memcpy(p->saved, p->at, p->saved_bytes);
    }
}

static void free_top_chunk(struct sandbox *b)
{
    struct arena_chunk *p = b->top;

    b->top = p->prev;
    mem_free(b->mem, p->saved, p->saved_bytes);
    mem_free(b->mem, p, sizeof *p + p->size);
}

static void restore_state(struct sandbox *b)
{
    while (b->top->saved_bytes == 0)
        free_top_chunk(b);
    for (struct arena_chunk *p = b->top; p != NULL; p = p->prev) {
        memcpy(p->at, p->saved, p->saved_bytes);
        p->used = p->saved_bytes;
    }
}

/* Appends the Lua error on top of the stack to `why`. This function runs outside of a
 * protected call, so it must not raise a Lua error. */
static void append_error(lua_State *L, struct buf *why)
{
    size_t len;

    if (lua_type(L, -1) != LUA_TSTRING) {
        buf_putf(why, "the script raised a non-string error (%s)",
                 lua_typename(L, lua_type(L, -1)));
        return;
    }
    const char *text = lua_tolstring(L, -1, &len);
    buf_put(why, text, len < ERROR_TEXT_MAX ? len : ERROR_TEXT_MAX);
}

static void begin_run(struct sandbox *b, struct sandbox_limits limits)
{
    b->bytes_left = limits.bytes;
    b->allocation_timed_out = false;
    meter_begin_run(&b->meter, limits.steps);
}

static bool call_with_limits(struct sandbox *b, struct sandbox_limits limits, lua_CFunction f,
                             void *arg, struct buf *why)
{
    begin_run(b, limits);
    if (lua_cpcall(b->lua, f, arg) == 0) return true;
    if (b->allocation_timed_out)
        buf_putf(why, TIMEOUT_ERROR_FORMAT, (int)(b->meter.timer.limit_ns / NS_PER_MS));
    else
        append_error(b->lua, why);
    return false;
}

bool sandbox_run(struct sandbox *b, struct sandbox_limits limits, lua_CFunction f, void *arg,
                 struct buf *why)
{
    const bool ok = call_with_limits(b, limits, f, arg, why);
    restore_state(b);
    return ok;
}

static bool save_or_restore(struct sandbox *b, bool ok)
{
    if (ok)
        save_state(b);
    else
        restore_state(b);
    return ok;
}

bool sandbox_run_and_save(struct sandbox *b, struct sandbox_limits limits, lua_CFunction f,
                          void *arg, struct buf *why)
{
    return save_or_restore(b, call_with_limits(b, limits, f, arg, why));
}

struct compile_args {
    const char *name;
    struct bytes text;
};

static bool is_identifier_char(uint8_t c)
{
    return c == '_' || (c >= '0' && c <= '9') || ((c | 0x20) >= 'a' && (c | 0x20) <= 'z');
}

/* Counts the keywords `and`, `or`, `elseif` and `break`. Lua's compiler takes quadratic
 * time on a chain of them and cannot be interrupted: 20,000 take half a second. Words in
 * comments and strings are counted too, which avoids the need for a lexer. */
static size_t count_jump_keywords(struct bytes text)
{
    size_t n = 0;

    for (size_t at = 0, from = 0; at <= text.len; at++) {
        if (at < text.len && is_identifier_char(text.at[at])) continue;
        const struct bytes word = {text.at + from, at - from};
        n += bytes_equal(word, BYTES_OF("or")) || bytes_equal(word, BYTES_OF("and")) ||
             bytes_equal(word, BYTES_OF("elseif")) || bytes_equal(word, BYTES_OF("break"));
        from = at + 1;
    }
    return n;
}

static int compile_chunk(lua_State *L)
{
    const struct compile_args *l = lua_touserdata(L, 1);
    const char *text = (const char *)l->text.at;

    /* Reject bytecode. Lua does not verify bytecode, so crafted bytecode could escape the
     * sandbox. */
    if (l->text.len > 0 && text[0] == LUA_SIGNATURE[0])
        return luaL_error(L, "%s: Lua bytecode is not accepted; send the source code", l->name);
    if (l->text.len > 0 && count_jump_keywords(l->text) > JUMPS_MAX)
        return luaL_error(L,
                          "%s: script too complex: at most %d uses of 'and', 'or', "
                          "'elseif' and 'break'; split the script",
                          l->name, (int)JUMPS_MAX);
    lua_pushfstring(L, "=%s", l->name);
    if (luaL_loadbuffer(L, text, l->text.len, lua_tostring(L, -1)) != 0) return lua_error(L);
    lua_setfield(L, LUA_REGISTRYINDEX, l->name);
    return 0;
}

bool sandbox_compile(struct sandbox *b, const char *name, struct bytes text, struct buf *why)
{
    struct compile_args l = {name, text};

    return save_or_restore(b, call_with_limits(b, (struct sandbox_limits){SIZE_MAX, LOAD_BYTES_MAX},
                                               compile_chunk, &l, why));
}

static int on_panic(lua_State *L)
{
    (void)L;
    check_failed("every Lua error is caught", __FILE__, __LINE__);
}

static struct sandbox *create_sandbox(struct mem *mem, bool legacy)
{
    struct sandbox *b = mem_alloc_zeroed(mem, sizeof *b);

    b->mem = mem;
    b->meter = (struct script_meter){.hook = on_instruction_hook, .legacy = legacy};
    begin_run(b, (struct sandbox_limits){SIZE_MAX, LOAD_BYTES_MAX});
    b->lua = lua_newstate(sandbox_realloc, b);
    check(b->lua != NULL);
    lua_atpanic(b->lua, on_panic);
    lua_gc(b->lua, LUA_GCSTOP, 0);
    check(lua_cpcall(b->lua, internals_verify_layout, NULL) == 0);
    check(lua_cpcall(b->lua, library_open_deterministic, NULL) == 0);
    b->meter.lua = b->lua;
    save_state(b);
    return b;
}

struct sandbox *sandbox_new(struct mem *mem)
{
    return create_sandbox(mem, false);
}

struct sandbox *sandbox_new_legacy(struct mem *mem)
{
    return create_sandbox(mem, true);
}

void sandbox_set_timer(struct sandbox *b, struct sandbox_timer timer)
{
    b->meter.timer = timer;
}

void sandbox_add_globals(struct sandbox *b, lua_CFunction f)
{
    begin_run(b, (struct sandbox_limits){SIZE_MAX, LOAD_BYTES_MAX});
    check(lua_cpcall(b->lua, f, NULL) == 0);
    save_state(b);
}

void sandbox_free(struct sandbox *b)
{
    if (b == NULL) return;
    while (b->top != NULL)
        free_top_chunk(b);
    mem_free(b->mem, b, sizeof *b);
}
