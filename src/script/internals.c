/* SPDX-License-Identifier: Apache-2.0 */
/* Mirrors the private structs of Lua 5.1; see internals.h. Each struct here ends after
 * the last field that sennit uses. */
#include "script/internals.h"

#include <string.h>

#include "base/check.h"
#include "base/hash.h"

static_assert(LUA_VERSION_NUM == 501, "the layouts are those of Lua 5.1");

struct vm_string {          /* Mirrors Lua's TString. */
    struct vm_string *next; /* Next string in the same bucket of the string table. */
    uint8_t type, color, keyword;
    unsigned hash;
    size_t len;
    char text[];
};

struct vm_table { /* Mirrors Lua's Table. */
    void *next;
    uint8_t type, color, flags, log2_hash_slots;
    void *metatable, *array, *hash, *free_slot, *gray_list;
    int array_slots;
};

enum { MODE_METAMETHOD = 3 };

struct vm_global {              /* Mirrors Lua's global_State. */
    struct vm_string **buckets; /* The string table. */
    uint32_t n_strings;
    int n_buckets; /* Always a power of two. */
    void *allocator, *allocator_ctx;
    uint8_t white, collector_phase;
    int swept_buckets;
    void *object_lists[6], *buffer;
    size_t buffer_len, buffer_cap;
    struct vm_memory memory;
    size_t estimate, debt;
    int pause, step_size;
    void *panic, *registry[2], *main_thread, *open_upvalues[5], *type_metatables[9];
    const struct vm_string *metamethod_names[MODE_METAMETHOD + 1];
};

struct vm_state { /* Mirrors lua_State. */
    void *next;
    uint8_t type, color, status;
    void *top, *base;
    struct vm_global *global;
    void *call;
    const uint32_t *pc;
};

static const struct vm_state *vm_state_of(lua_State *L)
{
    return (const struct vm_state *)(void *)L;
}

static struct vm_string **string_table_bucket(lua_State *L, unsigned hash)
{
    const struct vm_global *global = vm_state_of(L)->global;

    return &global->buckets[hash & ((unsigned)global->n_buckets - 1)];
}

/* Replaces the string's stored hash and moves the string to the matching bucket. Lua
 * reads the stored hash when resizing the string table or using the string as a table
 * key. */
static void rehash_string(lua_State *L, struct vm_string *string, unsigned hash)
{
    struct vm_string **link = string_table_bucket(L, string->hash);

    while (*link != string)
        link = &(*link)->next;
    *link = string->next;
    link = string_table_bucket(L, hash);
    string->hash = hash;
    string->next = *link;
    *link = string;
}

/* Lua's own lookup must check whether the garbage collector is about to free the string
 * that it found. A sandbox runs no script during a collection, so that check is not needed here. */
void *internals_intern_string(lua_State *L, const char *text, size_t len, size_t *compared_bytes)
{
    const unsigned hash = (unsigned)hash64((struct bytes){(const uint8_t *)text, len});

    for (struct vm_string *s = *string_table_bucket(L, hash); s != NULL; s = s->next) {
        if (s->hash != hash || s->len != len) continue;
        *compared_bytes += len;
        if (memcmp(s->text, text, len) == 0) return s;
    }
    struct vm_string *created = internals_intern_sampled(L, text, len);
    rehash_string(L, created, hash);
    return created;
}

void *internals_string_of(const char *text)
{
    return (void *)(text - offsetof(struct vm_string, text));
}

/* Lua inserts a new string at the start of its bucket. */
size_t internals_new_string_len(lua_State *L, const void *block, size_t size)
{
    const struct vm_string *string = block;

    if (size <= sizeof *string || *string_table_bucket(L, string->hash) != string) return 0;
    return string->len;
}

bool internals_is_string_table_full(lua_State *L)
{
    enum { LARGE_BUCKETS_MIN = 1 << 14 };
    const struct vm_global *global = vm_state_of(L)->global;

    return global->n_buckets >= LARGE_BUCKETS_MIN &&
           global->n_strings >= (uint32_t)global->n_buckets;
}

void internals_grow_string_table(lua_State *L, void (*report_work)(lua_State *L, size_t work))
{
    enum { WORK_PER_BUCKET = 4 };
    struct vm_global *global = vm_state_of(L)->global;
    struct vm_string **old = global->buckets;
    const size_t n = (size_t)global->n_buckets, size = n * sizeof(void *);

    global->buckets = memset(internals_resize_block(L, NULL, 0, 2 * size), 0, 2 * size);
    global->n_buckets *= 2;
    for (size_t i = 0; i < n; i++) {
        for (struct vm_string *s = old[i], *next; s != NULL; s = next) {
            struct vm_string **bucket = string_table_bucket(L, s->hash);
            next = s->next;
            s->next = *bucket;
            *bucket = s;
        }
        report_work(L, WORK_PER_BUCKET);
    }
    (void)internals_resize_block(L, old, size, 0);
}

struct vm_memory *internals_memory(lua_State *L)
{
    return &vm_state_of(L)->global->memory;
}

bool internals_is_collecting(lua_State *L)
{
    return vm_state_of(L)->global->collector_phase != 0;
}

void internals_pin_string(lua_State *L, const char *text)
{
    enum { FIXED_BIT = 1 << 5 };
    struct vm_string *string = internals_intern_sampled(L, text, strlen(text));

    string->color |= FIXED_BIT;
}

/* Lua compares strings by address, so no key of a metatable equals this name. */
void internals_disable_weak_tables(lua_State *L)
{
    static const struct vm_string unused_name;

    vm_state_of(L)->global->metamethod_names[MODE_METAMETHOD] = &unused_name;
}

size_t internals_table_capacity(lua_State *L, int at)
{
    const struct vm_table *table = lua_topointer(L, at);

    return (size_t)table->array_slots + ((size_t)1 << table->log2_hash_slots);
}

/* A Lua instruction has these fields, from the lowest bit: opcode (6 bits), A (8), C (9),
 * B (9). B or C names a constant if its highest bit is set. Constants are ignored,
 * because a script's text is short and so are its string constants. */
struct string_operation internals_decode_next_instruction(lua_State *L)
{
    enum { ADD = 12, POW = 17, NEGATE = 18, LESS = 24, LESS_OR_EQUAL = 25, FOR_PREPARE = 32 };
    enum { CONSTANT_BIT = 256 };
    const uint32_t word = vm_state_of(L)->pc[-1];
    const int opcode = (int)(word & 63), a = (int)(word >> 6 & 255) + 1;
    const int c_field = (int)(word >> 14 & 511), b_field = (int)(word >> 23);
    const int b = b_field < CONSTANT_BIT ? b_field + 1 : 0;
    const int c = c_field < CONSTANT_BIT ? c_field + 1 : 0;

    if (opcode == LESS || opcode == LESS_OR_EQUAL) return (struct string_operation){true, {b, c}};
    if (opcode >= ADD && opcode <= POW) return (struct string_operation){false, {b, c}};
    if (opcode == NEGATE) return (struct string_operation){false, {b}};
    if (opcode == FOR_PREPARE) return (struct string_operation){false, {a, a + 1, a + 2}};
    return (struct string_operation){.registers = {0}};
}

int internals_concat_register(lua_State *L)
{
    enum { CONCAT = 21 };
    const uint32_t word = vm_state_of(L)->pc[-1];

    return (word & 63) == CONCAT ? (int)(word >> 6 & 255) + 1 : 0;
}

int internals_verify_layout(lua_State *L)
{
    const struct vm_string *string = internals_intern_sampled(L, "and", 3);
    const struct vm_string *found = *string_table_bucket(L, string->hash);

    check(string->len == 3 && strcmp(string->text, "and") == 0);
    while (found != NULL && found != string)
        found = found->next;
    check(found == string);
    check(internals_memory(L)->used_bytes / 1024 == (size_t)lua_gc(L, LUA_GCCOUNT, 0));
    check(strcmp(vm_state_of(L)->global->metamethod_names[MODE_METAMETHOD]->text, "__mode") == 0);
    lua_createtable(L, 3, 2);
    check(internals_table_capacity(L, -1) == 3 + 2);
    return 0;
}
