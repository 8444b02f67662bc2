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
    PIECE_SIZE = 64 * 1024,
    /* Cost of one pcall() in Lua instructions, including catching an error. */
    STEPS_PER_PCALL = 20,
    /* Maximum number of times that xpcall() calls an error handler that keeps failing.
     * Standard Lua gives up after roughly as many calls. */
    HANDLER_CALLS_MAX = 200,
    LOAD_BYTES_MAX = 16 << 20,
    /* Maximum number of the keywords `and`, `or`, `elseif` and `break` in one script,
     * because long chains of them compile slowly. See count_jumps(). */
    JUMPS_MAX = 8192,
    WHY_MAX = 250,
};

#define TIMED_OUT                                                                                  \
    "the script ran for more than %d ms; split the work, or raise busy-reply-threshold"

/* A piece is one chunk of the arena that holds the Lua state. Memory is allocated from
 * front to back, and single allocations are never freed. */
struct piece {
    struct piece *below;
    size_t size, used;
    /* Number of bytes at the start of this chunk of Lua memory that belong to the
     * sandbox's initial state. Those bytes are restored from `copy` after each script
     * run. */
    size_t kept;
    uint8_t *copy;
    alignas(max_align_t) uint8_t at[];
};

struct sandbox {
    struct mem *mem;
    struct piece *top;
    struct meter meter;
    size_t bytes_left;
    /* An allocation was refused because time ran out. Lua reports that as "not enough
     * memory", so the error text must be replaced. */
    bool allocation_timed_out;
    lua_State *lua;
};

static void *take(struct sandbox *b, size_t size)
{
    size = (size + alignof(max_align_t) - 1) & ~(alignof(max_align_t) - 1);
    if (b->top == NULL || b->top->size - b->top->used < size) {
        struct piece *p = mem_alloc(b->mem, sizeof *p + PIECE_SIZE + size);
        *p = (struct piece){.below = b->top, .size = PIECE_SIZE + size};
        b->top = p;
    }
    b->top->used += size;
    return b->top->at + b->top->used - size;
}

/* The allocator callback for Lua. Lua requires that shrinking never fails. */
static void *resize(void *ctx, void *old, size_t size_old, size_t size)
{
    struct sandbox *b = ctx;

    if (size <= size_old) return size > 0 ? old : NULL;
    if (size > b->bytes_left || !meter_allocate(&b->meter, size)) {
        b->meter.steps_left = 0;
        b->allocation_timed_out = b->meter.timed_out;
        return NULL;
    }
    b->bytes_left -= size;
    void *fresh = take(b, size);
    if (size_old > 0) memcpy(fresh, old, size_old);
    return fresh;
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

    if (len < INTERNALS_SAMPLED_LEN || lua_getallocf(L, NULL) != resize || sandbox_is_legacy(L))
        return internals_intern_sampled(L, text, len);
    void *string = internals_intern(L, text, len, &compared_bytes);
    meter_intern(&sandbox_of(L)->meter, len, compared_bytes);
    return string;
}

bool sandbox_is_legacy(lua_State *L)
{
    return sandbox_of(L)->meter.legacy;
}

int sandbox_stop(lua_State *L, const char *why)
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

bool sandbox_was_stopped(const struct sandbox *b)
{
    return b->meter.steps_left == 0;
}

static void stop_at_limit(lua_State *L)
{
    const struct meter *m = &sandbox_of(L)->meter;
    char why[WHY_MAX] = "too many steps";

    if (m->timed_out) snprintf(why, sizeof why, TIMED_OUT, (int)(m->timer.limit_ns / MS_NS));
    sandbox_stop(L, why);
}

void sandbox_count(lua_State *L, size_t steps)
{
    if (!meter_count(&sandbox_of(L)->meter, steps)) stop_at_limit(L);
}

void sandbox_extend(lua_State *L, size_t steps, uint64_t ns)
{
    meter_extend(&sandbox_of(L)->meter, steps, ns);
}

void sandbox_count_unless_legacy(lua_State *L, size_t steps)
{
    if (steps > 0 && !sandbox_is_legacy(L)) sandbox_count(L, steps);
}

void sandbox_count_walk(lua_State *L, int at)
{
    sandbox_count(L, meter_walk_steps(&sandbox_of(L)->meter, at));
}

size_t sandbox_parse_steps(lua_State *L, int at)
{
    if (lua_type(L, at) != LUA_TSTRING) return 0;
    return strspn(lua_tostring(L, at), "0123456789abcdefABCDEFxX.+- \f\n\r\t\v") /
           SANDBOX_PARSED_BYTES_PER_STEP;
}

void sandbox_check_time(lua_State *L)
{
    if (!meter_has_time(&sandbox_of(L)->meter)) stop_at_limit(L);
}

static void on_steps(lua_State *L, lua_Debug *frame)
{
    sandbox_count(L, meter_hook_steps(&sandbox_of(L)->meter, frame));
    sandbox_check_time(L);
}

/* Makes a protected Lua call. Returns false if the call failed, with the error on top of
 * the stack. If the run was stopped by a limit, raises the error again, so that a script
 * cannot catch it. */
static bool attempt(lua_State *L, int n_args, int n_results)
{
    sandbox_count(L, STEPS_PER_PCALL);
    const bool done = lua_pcall(L, n_args, n_results, 0) == 0;
    if (!done && sandbox_was_stopped(sandbox_of(L))) lua_error(L);
    return done;
}

int sandbox_pcall(lua_State *L)
{
    luaL_checkany(L, 1);
    lua_pushboolean(L, attempt(L, lua_gettop(L) - 1, LUA_MULTRET));
    lua_insert(L, 1);
    return lua_gettop(L);
}

/* Replaces the error on top of the stack with the result of xpcall()'s handler. As in
 * Lua, a handler that fails is called again with its own error. */
static void handle(lua_State *L, int handler)
{
    for (int i = 0; i < HANDLER_CALLS_MAX; i++) {
        lua_pushvalue(L, handler);
        lua_insert(L, -2);
        if (attempt(L, 1, 1)) return;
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
    const bool done = attempt(L, 0, LUA_MULTRET);
    if (!done) handle(L, 1);
    lua_pushboolean(L, done);
    lua_replace(L, 1);
    return lua_gettop(L);
}

static void save_state(struct sandbox *b)
{
    meter_keep(&b->meter);
    for (struct piece *p = b->top; p != NULL; p = p->below) {
        p->copy = mem_resize(b->mem, p->copy, p->kept, p->used);
        p->kept = p->used;
        memcpy(p->copy, p->at, p->kept);
    }
}

static void drop_top(struct sandbox *b)
{
    struct piece *p = b->top;

    b->top = p->below;
    mem_free(b->mem, p->copy, p->kept);
    mem_free(b->mem, p, sizeof *p + p->size);
}

static void restore_state(struct sandbox *b)
{
    while (b->top->kept == 0)
        drop_top(b);
    for (struct piece *p = b->top; p != NULL; p = p->below) {
        memcpy(p->at, p->copy, p->kept);
        p->used = p->kept;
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
    buf_put(why, text, len < WHY_MAX ? len : WHY_MAX);
}

static void begin(struct sandbox *b, struct sandbox_bound bound)
{
    b->bytes_left = bound.bytes;
    b->allocation_timed_out = false;
    meter_begin(&b->meter, bound.steps);
}

static bool call(struct sandbox *b, struct sandbox_bound bound, lua_CFunction f, void *arg,
                 struct buf *why)
{
    begin(b, bound);
    if (lua_cpcall(b->lua, f, arg) == 0) return true;
    if (b->allocation_timed_out)
        buf_putf(why, TIMED_OUT, (int)(b->meter.timer.limit_ns / MS_NS));
    else
        append_error(b->lua, why);
    return false;
}

bool sandbox_run(struct sandbox *b, struct sandbox_bound bound, lua_CFunction f, void *arg,
                 struct buf *why)
{
    const bool done = call(b, bound, f, arg, why);
    restore_state(b);
    return done;
}

static bool save_or_restore(struct sandbox *b, bool done)
{
    if (done)
        save_state(b);
    else
        restore_state(b);
    return done;
}

bool sandbox_prepare(struct sandbox *b, struct sandbox_bound bound, lua_CFunction f, void *arg,
                     struct buf *why)
{
    return save_or_restore(b, call(b, bound, f, arg, why));
}

struct load {
    const char *name;
    struct bytes text;
};

static bool is_in_name(uint8_t c)
{
    return c == '_' || (c >= '0' && c <= '9') || ((c | 0x20) >= 'a' && (c | 0x20) <= 'z');
}

/* Counts the keywords `and`, `or`, `elseif` and `break`. Lua's compiler takes quadratic
 * time on a chain of them and cannot be interrupted: 20,000 take half a second. Words in
 * comments and strings are counted too, which avoids the need for a lexer. */
static size_t count_jumps(struct bytes text)
{
    size_t n = 0;

    for (size_t at = 0, from = 0; at <= text.len; at++) {
        if (at < text.len && is_in_name(text.at[at])) continue;
        const struct bytes word = {text.at + from, at - from};
        n += bytes_equal(word, BYTES_OF("or")) || bytes_equal(word, BYTES_OF("and")) ||
             bytes_equal(word, BYTES_OF("elseif")) || bytes_equal(word, BYTES_OF("break"));
        from = at + 1;
    }
    return n;
}

static int load(lua_State *L)
{
    const struct load *l = lua_touserdata(L, 1);
    const char *text = (const char *)l->text.at;

    /* Reject bytecode. Lua does not verify bytecode, so crafted bytecode could escape the
     * sandbox. */
    if (l->text.len > 0 && text[0] == LUA_SIGNATURE[0])
        return luaL_error(L, "%s: Lua bytecode is not accepted; send the source code", l->name);
    if (l->text.len > 0 && count_jumps(l->text) > JUMPS_MAX)
        return luaL_error(L,
                          "%s: script too complex: at most %d uses of 'and', 'or', "
                          "'elseif' and 'break'; split the script",
                          l->name, (int)JUMPS_MAX);
    lua_pushfstring(L, "=%s", l->name);
    if (luaL_loadbuffer(L, text, l->text.len, lua_tostring(L, -1)) != 0) return lua_error(L);
    lua_setfield(L, LUA_REGISTRYINDEX, l->name);
    return 0;
}

bool sandbox_load(struct sandbox *b, const char *name, struct bytes text, struct buf *why)
{
    struct load l = {name, text};

    return save_or_restore(
        b, call(b, (struct sandbox_bound){SIZE_MAX, LOAD_BYTES_MAX}, load, &l, why));
}

static int on_panic(lua_State *L)
{
    (void)L;
    check_failed("every Lua error is caught", __FILE__, __LINE__);
}

static struct sandbox *create(struct mem *mem, bool legacy)
{
    struct sandbox *b = mem_zero(mem, sizeof *b);

    b->mem = mem;
    b->meter = (struct meter){.hook = on_steps, .legacy = legacy};
    begin(b, (struct sandbox_bound){SIZE_MAX, LOAD_BYTES_MAX});
    b->lua = lua_newstate(resize, b);
    check(b->lua != NULL);
    lua_atpanic(b->lua, on_panic);
    lua_gc(b->lua, LUA_GCSTOP, 0);
    check(lua_cpcall(b->lua, internals_verify, NULL) == 0);
    check(lua_cpcall(b->lua, library_open, NULL) == 0);
    b->meter.lua = b->lua;
    save_state(b);
    return b;
}

struct sandbox *sandbox_new(struct mem *mem)
{
    return create(mem, false);
}

struct sandbox *sandbox_new_legacy(struct mem *mem)
{
    return create(mem, true);
}

void sandbox_set_timer(struct sandbox *b, struct sandbox_timer timer)
{
    b->meter.timer = timer;
}

void sandbox_add(struct sandbox *b, lua_CFunction f)
{
    begin(b, (struct sandbox_bound){SIZE_MAX, LOAD_BYTES_MAX});
    check(lua_cpcall(b->lua, f, NULL) == 0);
    save_state(b);
}

void sandbox_free(struct sandbox *b)
{
    if (b == NULL) return;
    while (b->top != NULL)
        drop_top(b);
    mem_free(b->mem, b, sizeof *b);
}
