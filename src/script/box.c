/* SPDX-License-Identifier: Apache-2.0 */
#include "script/box.h"

#include <lauxlib.h>
#include <stdalign.h>

#include "script/library.h"

enum {
    PIECE_SIZE = 64 * 1024, /* holds the library, and what a small run needs */
    STEPS_AT_ONCE = 1000,
    WALKED_PER_STEP = 256,   /* bytes, of 16 for each value */
    STEPS_PER_PCALL = 20,    /* with an error that it catches */
    HANDLER_CALLS_MAX = 200, /* about as often as Lua calls one that keeps failing */
    LOAD_BYTES_MAX = 16 << 20,
    JUMPS_MAX = 8192, /* in a text */
    WHY_MAX = 250,
};

/* The state's memory, taken from the front to the back and never given back singly. */
struct piece {
    struct piece *below;
    size_t size, used;
    size_t kept; /* each run finds this much of it as it is in `copy` */
    uint8_t *copy;
    alignas(max_align_t) uint8_t at[];
};

struct box {
    struct mem *mem;
    struct piece *top;
    struct box_bound left; /* no steps: the run is over, and no program can catch that */
    size_t largest;        /* of what the run has asked for */
    size_t largest_kept;   /* the same of box_prepare(), whose tables each run finds */
    lua_State *lua;
};

static void *take(struct box *b, size_t size)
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

/* Lua's allocator.  Lua relies on it that shrinking never fails. */
static void *resize(void *ctx, void *old, size_t size_old, size_t size)
{
    struct box *b = ctx;

    if (size <= size_old) return size > 0 ? old : NULL;
    if (size > b->left.bytes) {
        b->left.steps = 0;
        return NULL;
    }
    b->left.bytes -= size;
    if (size > b->largest) b->largest = size;
    void *fresh = take(b, size);
    if (size_old > 0) memcpy(fresh, old, size_old);
    return fresh;
}

static struct box *box_of(lua_State *L)
{
    void *b;

    lua_getallocf(L, &b);
    return b;
}

int box_stop(lua_State *L, const char *why)
{
    lua_Debug at;
    int level = 0; /* of the innermost function that has lines */

    box_of(L)->left.steps = 0;
    while (lua_getstack(L, level, &at) && lua_getinfo(L, "l", &at) && at.currentline < 0)
        level++;
    luaL_where(L, level);
    lua_pushstring(L, why);
    lua_concat(L, 2);
    return lua_error(L);
}

bool box_was_stopped(const struct box *b)
{
    return b->left.steps == 0;
}

void box_count(lua_State *L, size_t steps)
{
    struct box *b = box_of(L);

    if (steps < b->left.steps)
        b->left.steps -= steps;
    else
        box_stop(L, "too many steps");
}

void box_count_walk(lua_State *L)
{
    box_count(L, box_of(L)->largest / WALKED_PER_STEP);
}

static void on_steps(lua_State *L, lua_Debug *at)
{
    (void)at;
    box_count(L, STEPS_AT_ONCE);
}

/* False: the error is on top.  The end of the run is raised again. */
static bool attempt(lua_State *L, int n_args, int n_results)
{
    box_count(L, STEPS_PER_PCALL);
    const bool done = lua_pcall(L, n_args, n_results, 0) == 0;
    if (!done && box_was_stopped(box_of(L))) lua_error(L);
    return done;
}

int box_pcall(lua_State *L)
{
    luaL_checkany(L, 1);
    lua_pushboolean(L, attempt(L, lua_gettop(L) - 1, LUA_MULTRET));
    lua_insert(L, 1);
    return lua_gettop(L);
}

/* Replaces the error on top by the handler's answer.  As in Lua, a handler is given its own errors too. */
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

/* The handler is called once the stack is unwound.  Lua would call it where the error is raised: for the
 * last step that is inside the hook, where no steps are counted.  Programs have no `debug` to look at
 * the stack with. */
int box_xpcall(lua_State *L)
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

static void keep(struct box *b)
{
    for (struct piece *p = b->top; p != NULL; p = p->below) {
        p->copy = mem_resize(b->mem, p->copy, p->kept, p->used);
        p->kept = p->used;
        memcpy(p->copy, p->at, p->kept);
    }
}

static void drop_top(struct box *b)
{
    struct piece *p = b->top;

    b->top = p->below;
    mem_free(b->mem, p->copy, p->kept);
    mem_free(b->mem, p, sizeof *p + p->size);
}

static void put_back(struct box *b)
{
    while (b->top->kept == 0)
        drop_top(b);
    for (struct piece *p = b->top; p != NULL; p = p->below) {
        memcpy(p->at, p->copy, p->kept);
        p->used = p->kept;
    }
}

/* Nothing here may raise an error: nobody would catch it. */
static void tell(lua_State *L, struct buf *why)
{
    size_t len;

    if (lua_type(L, -1) != LUA_TSTRING) {
        buf_putf(why, "the error is a %s, not a text", lua_typename(L, lua_type(L, -1)));
        return;
    }
    const char *text = lua_tolstring(L, -1, &len);
    buf_put(why, text, len < WHY_MAX ? len : WHY_MAX);
}

static bool call(struct box *b, struct box_bound bound, lua_CFunction f, void *arg,
                 struct buf *why)
{
    b->left = bound;
    const bool done = lua_cpcall(b->lua, f, arg) == 0;
    if (!done) tell(b->lua, why);
    return done;
}

bool box_run(struct box *b, struct box_bound bound, lua_CFunction f, void *arg,
             struct buf *why)
{
    b->largest = b->largest_kept;
    const bool done = call(b, bound, f, arg, why);
    put_back(b);
    return done;
}

static bool keep_if(struct box *b, bool done)
{
    if (done)
        keep(b);
    else
        put_back(b);
    return done;
}

bool box_prepare(struct box *b, struct box_bound bound, lua_CFunction f, void *arg,
                 struct buf *why)
{
    b->largest = b->largest_kept;
    const bool done = call(b, bound, f, arg, why);
    if (done) b->largest_kept = b->largest;
    return keep_if(b, done);
}

struct load {
    const char *name;
    struct bytes text;
};

static bool is_in_name(uint8_t c)
{
    return c == '_' || (c >= '0' && c <= '9') || ((c | 0x20) >= 'a' && (c | 0x20) <= 'z');
}

/* Lua's compiler walks a chain of these once for each link, and can't be interrupted: 20,000 take half a second.
 * Those in comments and strings count too, which spares a second lexer. */
static size_t count_jumps(struct bytes text)
{
    size_t n = 0;

    for (size_t at = 0, from = 0; at <= text.len; at++) {
        if (at < text.len && is_in_name(text.at[at])) continue;
        const struct bytes word = {text.at + from, at - from};
        n += bytes_equal(word, BYTES_OF("or")) || bytes_equal(word, BYTES_OF("and")) ||
             bytes_equal(word, BYTES_OF("elseif")) ||
             bytes_equal(word, BYTES_OF("break"));
        from = at + 1;
    }
    return n;
}

static int load(lua_State *L)
{
    const struct load *l = lua_touserdata(L, 1);
    const char *text = (const char *)l->text.at;

    /* Lua trusts compiled programs, which can break out. */
    if (l->text.len > 0 && text[0] == LUA_SIGNATURE[0])
        return luaL_error(L, "%s: it is compiled; give its text", l->name);
    if (l->text.len > 0 && count_jumps(l->text) > JUMPS_MAX)
        return luaL_error(
            L, "%s: more than %d of the words and, or, elseif and break; split it",
            l->name, (int)JUMPS_MAX);
    lua_pushfstring(L, "=%s", l->name);
    if (luaL_loadbuffer(L, text, l->text.len, lua_tostring(L, -1)) != 0)
        return lua_error(L);
    lua_setfield(L, LUA_REGISTRYINDEX, l->name);
    return 0;
}

bool box_load(struct box *b, const char *name, struct bytes text, struct buf *why)
{
    struct load l = {name, text};

    return keep_if(b,
                   call(b, (struct box_bound){SIZE_MAX, LOAD_BYTES_MAX}, load, &l, why));
}

static int on_panic(lua_State *L)
{
    (void)L;
    check_failed("an error of Lua is caught", __FILE__, __LINE__);
}

struct box *box_new(struct mem *mem)
{
    struct box *b = mem_zero(mem, sizeof *b);

    b->mem = mem;
    b->left = (struct box_bound){SIZE_MAX, LOAD_BYTES_MAX};
    b->lua = lua_newstate(resize, b);
    check(b->lua != NULL);
    lua_atpanic(b->lua, on_panic);
    lua_gc(b->lua, LUA_GCSTOP, 0);
    check(lua_cpcall(b->lua, library_open, NULL) == 0);
    lua_sethook(b->lua, on_steps, LUA_MASKCOUNT, STEPS_AT_ONCE);
    keep(b);
    return b;
}

void box_add(struct box *b, lua_CFunction f)
{
    b->left = (struct box_bound){SIZE_MAX, LOAD_BYTES_MAX};
    check(lua_cpcall(b->lua, f, NULL) == 0);
    keep(b);
}

void box_free(struct box *b)
{
    if (b == NULL) return;
    while (b->top != NULL)
        drop_top(b);
    mem_free(b->mem, b, sizeof *b);
}
