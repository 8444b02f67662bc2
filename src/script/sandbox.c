/* SPDX-License-Identifier: Apache-2.0 */
/* Runs Lua scripts, collects their garbage and enforces their limits; see sandbox.h. */
#include "script/sandbox.h"

#include <lauxlib.h>
#include <limits.h>
#include <stdio.h>

#include "base/coroutine.h"
#include "base/ids.h"
#include "script/heap.h"
#include "script/internals.h"
#include "script/library.h"
#include "script/meter.h"

enum {
    COLLECTION_INTERVAL_BYTES_MIN = 1 << 20,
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

/* Work in the units of base/coroutine.h. One step is one unit. Unlike steps, this work has no
 * effect on a script's result. */
enum {
    WORK_PER_CHARGE = 2,
    WORK_PER_ALLOCATION = 4,
    WORK_PER_COLLECTION_STEP = 32 * 1024,
    BYTES_PER_WORK = 32,
    UNREPORTED_WORK_MAX = 256,
    FILLED_BYTES_MAX = 256 << 10, /* A larger block is filled in pieces of this size. */
};

static const struct sandbox_limits setup_limits = {.steps = SIZE_MAX, .bytes = LOAD_BYTES_MAX};

/* The state with which a sandbox detects what a shared Lua has done; see catch_up(). */
struct lua_watch {
    const void *new_block; /* The last allocation, which may since have become a string. */
    size_t new_block_bytes;
    size_t collect_at_bytes; /* Lua changes its own copy of this value when it collects. */
    int concat_register;     /* The register with the result of the last instruction's `..`. */
    bool has_new_string;     /* A long string was created since the last hook or charge. */
    bool is_growing_string_table;
};

struct sandbox {
    struct script_heap heap;
    struct script_meter meter;
    struct sandbox_limits limits;
    struct vm_memory *memory;
    size_t full_bytes; /* The value of memory->used_bytes at which the run is at its limit. */
    /* The first limits.bytes of a run's allocations cost no steps. This is the remainder. */
    size_t uncharged_bytes;
    /* An allocation or a collection reached the limit on steps or time. Lua reports that as "not
     * enough memory", so the error text must be replaced. */
    bool is_out_of_work;
    lua_State *lua;
    struct lua_watch watch;

    sandbox_work_fn *on_work; /* NULL unless the sandbox is borrowed. */
    void *work_arg;
    size_t unreported_work;
    bool is_running;
    bool is_freed; /* sandbox_free() was called while the sandbox was borrowed. */
};

/* Reports the work so far, before an allocation of `size` bytes. No other code uses this Lua state,
 * and an abandoned state is restored, so the run may be suspended or abandoned even inside Lua. */
static void flush_work(struct sandbox *b, size_t size)
{
    const size_t work = b->unreported_work;

    b->unreported_work = 0;
    if (b->on_work == NULL)
        coroutine_add_work(b->heap.mem, work);
    else if (!b->on_work(b->work_arg, work, b->memory->used_bytes + size))
        b->meter.steps_left = 0;
}

static void report_work(struct sandbox *b, size_t work)
{
    b->unreported_work += work;
    if (b->unreported_work > UNREPORTED_WORK_MAX) flush_work(b, 0);
}

/* Marks the run as stopped by the memory limit, or by another limit if `is_out_of_work` is set.
 * Returns false. */
static bool refuse_memory(struct sandbox *b, bool is_out_of_work)
{
    b->meter.steps_left = 0;
    b->is_out_of_work = is_out_of_work || b->meter.timed_out;
    return false;
}

/* Returns whether a run may allocate `size` bytes after it has used up `uncharged_bytes`. Lua
 * cannot collect during an allocation, so the run may exceed its limit until the next collection.
 * Freed small blocks serve only blocks of the same size, so their chunks need a limit too. */
static bool has_space_with_garbage(const struct sandbox *b, size_t size)
{
    const size_t limit = b->limits.bytes;

    return b->limits.collect_after_bytes > 0 && size <= limit &&
           b->memory->used_bytes + size <= b->full_bytes + limit &&
           b->heap.added_shared_bytes <= 4 * limit + HEAP_CHUNK_BYTES;
}

static bool charge_allocation(struct sandbox *b, size_t size_old, size_t size)
{
    if (size <= b->uncharged_bytes) {
        b->uncharged_bytes -= size;
    } else {
        if (!has_space_with_garbage(b, size)) return refuse_memory(b, false);
        b->uncharged_bytes = 0;
        /* A run that is already stopped still allocates its error text. */
        if (!sandbox_was_aborted(b) &&
            !meter_charge_steps(&b->meter, (size - size_old) / SANDBOX_COLLECTED_BYTES_PER_STEP))
            return refuse_memory(b, true);
    }
    return meter_record_allocation(&b->meter, size) || refuse_memory(b, true);
}

/* Touching new pages takes milliseconds, so this function does that in pieces, before Lua does. */
static void *grow_large_block(struct sandbox *b, void *old, size_t size_old, size_t size)
{
    flush_work(b, size);
    uint8_t *block = script_heap_resize(&b->heap, NULL, 0, size);

    for (size_t at = 0, n; at < size; at += n) {
        const size_t left = (at < size_old ? size_old : size) - at;
        n = left < FILLED_BYTES_MAX ? left : FILLED_BYTES_MAX;
        if (at < size_old)
            memcpy(block + at, (uint8_t *)old + at, n);
        else
            memset(block + at, 0, n);
        report_work(b, n / BYTES_PER_WORK);
    }
    (void)script_heap_resize(&b->heap, old, size_old, 0);
    return block;
}

/* The allocator callback for Lua. Lua requires that shrinking never fails. */
static void *sandbox_realloc(void *ctx, void *old, size_t size_old, size_t size)
{
    struct sandbox *b = ctx;

    if (size > size_old) {
        if (!charge_allocation(b, size_old, size)) return NULL;
        if (size > FILLED_BYTES_MAX) return grow_large_block(b, old, size_old, size);
        report_work(b, WORK_PER_ALLOCATION + size / BYTES_PER_WORK);
    }
    return script_heap_resize(&b->heap, old, size_old, size);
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

    /* Lua would move a million strings in one piece. */
    if (internals_is_string_table_full(L) && lua_getallocf(L, NULL) == sandbox_realloc &&
        sandbox_is_borrowed(sandbox_of(L)))
        internals_grow_string_table(L, sandbox_report_work);
    if (len < INTERNALS_SAMPLED_LEN || lua_getallocf(L, NULL) != sandbox_realloc ||
        sandbox_is_legacy(L))
        return internals_intern_sampled(L, text, len);
    void *string = internals_intern_string(L, text, len, &compared_bytes);
    meter_charge_string_lookup(&sandbox_of(L)->meter, len, compared_bytes);
    report_work(sandbox_of(L), len / BYTES_PER_WORK);
    return string;
}

/* Lets the memory double before the next collection, but not grow beyond the limit. Close to the
 * limit, a sixteenth of the limit is allowed, so that collections do not follow each other. */
static void schedule_collection(struct sandbox *b)
{
    const size_t used = b->memory->used_bytes, min = b->limits.bytes / 16;
    size_t interval = used > COLLECTION_INTERVAL_BYTES_MIN ? used : COLLECTION_INTERVAL_BYTES_MIN;

    if (interval > b->full_bytes - used) interval = b->full_bytes - used;
    if (interval < min && used + min > b->full_bytes) interval = min;
    b->watch.collect_at_bytes = b->memory->collect_at_bytes = used + interval;
}

/* Applies the limits after a collection, and schedules the next. Returns false if the run ends. */
static bool finish_collection(struct sandbox *b)
{
    if (b->memory->used_bytes > b->full_bytes) return refuse_memory(b, false);
    /* The script has paid for the freed objects when it created them. */
    if (!meter_charge_steps(&b->meter, b->memory->used_bytes / SANDBOX_COLLECTED_BYTES_PER_STEP))
        return refuse_memory(b, true);
    schedule_collection(b);
    return true;
}

/* Ends the run in the same way as a refused allocation. */
static void throw_refusal(lua_State *L, bool is_out_of_work)
{
    refuse_memory(sandbox_of(L), is_out_of_work);
    internals_throw(L, LUA_ERRMEM);
}

void sandbox_require_space(lua_State *L, lua_Number bytes)
{
    if (bytes > (lua_Number)sandbox_of(L)->limits.bytes) throw_refusal(L, false);
}

/* The script does not run between the steps of a collection. The order of Lua's steps depends on
 * addresses, so an incremental collection would free different objects on each replica. */
void sandbox_collect_garbage(lua_State *L)
{
    struct sandbox *b = sandbox_of(L);

    if (sandbox_was_aborted(b) || b->limits.collect_after_bytes == 0) return;
    do {
        if (!meter_has_time_left(&b->meter)) throw_refusal(L, true);
        internals_collect_step(L);
        report_work(b, WORK_PER_COLLECTION_STEP);
    } while (internals_is_collecting(L));
    if (!finish_collection(b)) internals_throw(L, LUA_ERRMEM);
}

/* The linker makes Lua call this function instead of luaC_step(); see internals.h. */
__attribute__((used)) void sandbox_on_collection_due(lua_State *L) __asm__("__wrap_luaC_step");

void sandbox_on_collection_due(lua_State *L)
{
    if (lua_getallocf(L, NULL) == sandbox_realloc)
        sandbox_collect_garbage(L);
    else
        internals_collect_step(L);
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

/* Writes the error text for a run that has reached its limit on steps or time, and returns it. */
static const char *describe_work_limit(const struct script_meter *m, char why[ERROR_TEXT_MAX])
{
    if (!m->timed_out) return "too many steps";
    snprintf(why, ERROR_TEXT_MAX,
             "the script ran for more than %d ms; split the work, or raise busy-reply-threshold",
             (int)(m->timer.limit_ns / NS_PER_MS));
    return why;
}

static void stop_at_limit(lua_State *L)
{
    char why[ERROR_TEXT_MAX];

    sandbox_abort_script(L, describe_work_limit(&sandbox_of(L)->meter, why));
}

void sandbox_charge_steps(lua_State *L, size_t steps)
{
    struct sandbox *b = sandbox_of(L);

    if (!meter_charge_steps(&b->meter, steps)) stop_at_limit(L);
    report_work(b, WORK_PER_CHARGE + steps);
}

void sandbox_report_work(lua_State *L, size_t work)
{
    report_work(sandbox_of(L), work);
}

void sandbox_extend_time_limit(struct sandbox *b, uint64_t ns)
{
    meter_extend_limits(&b->meter, 0, ns);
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
    struct sandbox *b = sandbox_of(L);

    sandbox_charge_steps(L, meter_hook_steps(&b->meter, frame));
    /* The hook runs often if single instructions can be slow. The receiver then reads the clock. */
    if (b->meter.timer.run_time_ns != NULL) flush_work(b, 0);
    sandbox_enforce_time_limit(L);
    /* Lua itself does not start a collection in a loop that only grows tables. */
    if (b->memory->used_bytes >= b->memory->collect_at_bytes) sandbox_collect_garbage(L);
}

/* A shared Lua creates strings and collects garbage without calling the sandbox. This function
 * accounts for that work at the next call of the allocator or the hook, when the memory in use is
 * still the same. Returns false if the run ends. */
static bool catch_up(struct sandbox *b)
{
    struct lua_watch *w = &b->watch;
    const size_t len = internals_new_string_len(b->lua, w->new_block, w->new_block_bytes);

    w->new_block_bytes = 0;
    if (len >= INTERNALS_SAMPLED_LEN && !b->meter.legacy) {
        w->has_new_string = true;
        meter_charge_string_lookup(&b->meter, len, 0);
    }
    if (internals_is_collecting(b->lua)) {
        report_work(b, WORK_PER_ALLOCATION);
        return true;
    }
    return b->memory->collect_at_bytes == w->collect_at_bytes || sandbox_was_aborted(b) ||
           finish_collection(b);
}

/* The allocator callback for a shared Lua. */
static void *watch_realloc(void *ctx, void *old, size_t size_old, size_t size)
{
    struct sandbox *b = ctx;
    struct lua_watch *w = &b->watch;

    if (b->lua == NULL) return sandbox_realloc(b, old, size_old, size);
    if (size >= INTERNALS_REFUSED_BYTES || (!catch_up(b) && size > size_old)) return NULL;
    /* Lua allocates a string before it chooses the bucket, so the table may grow here. */
    if (size > size_old && internals_is_string_table_full(b->lua) && sandbox_is_borrowed(b) &&
        !w->is_growing_string_table && !internals_is_collecting(b->lua)) {
        w->is_growing_string_table = true;
        internals_grow_string_table(b->lua, sandbox_report_work);
        w->is_growing_string_table = false;
    }
    void *block = sandbox_realloc(b, old, size_old, size);
    w->new_block = block;
    w->new_block_bytes = block != NULL && old == NULL ? size : 0;
    return block;
}

void sandbox_charge_built_string(lua_State *L, int at)
{
    if (!internals_is_lua_shared || sandbox_is_legacy(L) || lua_type(L, at) != LUA_TSTRING) return;
    struct sandbox *b = sandbox_of(L);
    const size_t len = lua_objlen(L, at);

    if (!catch_up(b)) internals_throw(L, LUA_ERRMEM);
    if (len >= INTERNALS_SAMPLED_LEN && !b->watch.has_new_string)
        meter_charge_string_lookup(&b->meter, len, len);
    b->watch.has_new_string = false;
}

/* The instruction hook for a shared Lua. */
static void watch_instruction(lua_State *L, lua_Debug *frame)
{
    struct sandbox *b = sandbox_of(L);
    struct lua_watch *w = &b->watch;

    if (!catch_up(b)) internals_throw(L, LUA_ERRMEM);
    if (w->concat_register > 0 && lua_getlocal(L, frame, w->concat_register) != NULL) {
        sandbox_charge_built_string(L, -1);
        lua_pop(L, 1);
    }
    w->has_new_string = false;
    w->concat_register = lua_gethookcount(L) == 1 ? internals_concat_register(L) : 0;
    on_instruction_hook(L, frame);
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
    script_heap_save(&b->heap);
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
    const size_t used = b->memory->used_bytes, first = limits.collect_after_bytes;

    b->limits = limits;
    b->uncharged_bytes = limits.bytes;
    b->full_bytes = used + limits.bytes;
    b->memory->collect_at_bytes = first > 0 ? used + first + 1 : SIZE_MAX;
    b->watch = (struct lua_watch){.collect_at_bytes = b->memory->collect_at_bytes};
    b->is_out_of_work = false;
    meter_begin_run(&b->meter, limits.steps);
}

static bool call_with_limits(struct sandbox *b, struct sandbox_limits limits, lua_CFunction f,
                             void *arg, struct buf *why)
{
    char text[ERROR_TEXT_MAX];

    begin_run(b, limits);
    const bool has_returned = lua_cpcall(b->lua, f, arg) == 0;
    /* A borrowed run has already written its reply, and no other server repeats the run. */
    if (has_returned && (!internals_is_lua_shared || sandbox_is_borrowed(b) || catch_up(b)))
        return true;
    if (b->is_out_of_work)
        buf_putf(why, "%s", describe_work_limit(&b->meter, text));
    else if (has_returned)
        buf_putf(why, "not enough memory");
    else
        append_error(b->lua, why);
    return false;
}

bool sandbox_run(struct sandbox *b, struct sandbox_limits limits, lua_CFunction f, void *arg,
                 struct buf *why)
{
    size_t freed_bytes;

    b->is_running = true;
    const bool ok = call_with_limits(b, limits, f, arg, why);
    while ((freed_bytes = script_heap_free_new_chunk(&b->heap)) > 0)
        report_work(b, freed_bytes / SANDBOX_COLLECTED_BYTES_PER_STEP);
    script_heap_restore(&b->heap);
    b->is_running = false;
    return ok;
}

void sandbox_borrow(struct sandbox *b, sandbox_work_fn *on_work, void *arg)
{
    check(!sandbox_is_borrowed(b));
    b->on_work = on_work;
    b->work_arg = arg;
}

void sandbox_return(struct sandbox *b)
{
    if (b->is_running) script_heap_restore(&b->heap);
    b->is_running = false;
    b->on_work = NULL;
    if (b->is_freed) sandbox_free(b);
}

bool sandbox_is_borrowed(const struct sandbox *b)
{
    return b->on_work != NULL;
}

bool sandbox_run_and_save(struct sandbox *b, struct sandbox_limits limits, lua_CFunction f,
                          void *arg, struct buf *why)
{
    const bool ok = call_with_limits(b, limits, f, arg, why);

    if (ok)
        save_state(b);
    else
        script_heap_restore(&b->heap);
    return ok;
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

    return sandbox_run_and_save(b, setup_limits, compile_chunk, &l, why);
}

static int on_panic(lua_State *L)
{
    (void)L;
    check_failed("every Lua error is caught", __FILE__, __LINE__);
}

static void create_lua_state(struct sandbox *b)
{
    const bool is_shared = internals_is_lua_shared;

    b->meter.hook = is_shared ? watch_instruction : on_instruction_hook;
    b->lua = lua_newstate(is_shared ? watch_realloc : sandbox_realloc, b);
    check(b->lua != NULL);
    lua_atpanic(b->lua, on_panic);
    /* A shared Lua must collect in one step, and leave the schedule to catch_up(). */
    lua_gc(b->lua, LUA_GCSETSTEPMUL, is_shared ? 0 : INTERNALS_COLLECTION_STEP_SIZE);
    if (is_shared) lua_gc(b->lua, LUA_GCSETPAUSE, INT_MAX);
}

struct sandbox *sandbox_new(struct mem *mem, bool legacy)
{
    struct sandbox *b = mem_alloc_zeroed(mem, sizeof *b);

    b->heap = script_heap_new(mem);
    b->meter = (struct script_meter){.legacy = legacy};
    b->uncharged_bytes = LOAD_BYTES_MAX;
    create_lua_state(b);
    b->memory = internals_memory(b->lua);
    begin_run(b, setup_limits);
    check(lua_cpcall(b->lua, internals_verify_layout, NULL) == 0);
    check(lua_cpcall(b->lua, library_open_deterministic, NULL) == 0);
    b->meter.lua = b->lua;
    save_state(b);
    return b;
}

void sandbox_set_timer(struct sandbox *b, struct sandbox_timer timer)
{
    b->meter.timer = timer;
}

void sandbox_add_globals(struct sandbox *b, lua_CFunction f)
{
    begin_run(b, setup_limits);
    check(lua_cpcall(b->lua, f, NULL) == 0);
    save_state(b);
}

void sandbox_free(struct sandbox *b)
{
    if (b == NULL) return;
    b->is_freed = true;
    if (sandbox_is_borrowed(b)) return;
    script_heap_free(&b->heap);
    mem_free(b->heap.mem, b, sizeof *b);
}
