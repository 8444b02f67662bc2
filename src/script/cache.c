/* SPDX-License-Identifier: Apache-2.0 */
/* The least-recently-used cache of Lua scripts; see cache.h. */
#include "script/cache.h"

/* Use the deprecated SHA1_*() functions, because their replacements allocate memory and
 * take locks. */
#define OPENSSL_SUPPRESS_DEPRECATED
#include <openssl/sha.h>
#include <stdio.h>

#include "base/hash.h"
#include "script/sandbox.h"

void script_sha(struct bytes text, char out[SCRIPT_SHA_LEN + 1])
{
    uint8_t digest[SHA_DIGEST_LENGTH];
    SHA_CTX sha;

    SHA1_Init(&sha);
    SHA1_Update(&sha, text.at, text.len);
    SHA1_Final(digest, &sha);
    for (size_t i = 0; i < sizeof digest; i++)
        snprintf(out + 2 * i, 3, "%02x", digest[i]);
}

static uint64_t sha_to_map_key(const char *sha)
{
    return hash64((struct bytes){(const uint8_t *)sha, SCRIPT_SHA_LEN});
}

static size_t script_size_bytes(const struct script *script)
{
    return sizeof *script + script->text.len;
}

static void evict_script(struct script_cache *s, struct script *script)
{
    dlist_remove(&s->by_use, &script->link);
    hmap_remove(&s->by_sha, sha_to_map_key(script->sha));
    for (uint32_t i = 0; script->sandbox != NULL && i < SCRIPT_SANDBOXES_MAX; i++)
        if (s->sandboxed[i] == script) s->sandboxed[i] = NULL;
    sandbox_free(script->sandbox);
    s->bytes -= script_size_bytes(script);
    mem_free(s->mem, (void *)(uintptr_t)script->text.at, script->text.len);
    mem_free(s->mem, script, sizeof *script);
}

/* Assigns `sandbox` to `script`. If the ring of sandboxes is full, frees the oldest
 * sandbox to make space. */
static void assign_sandbox(struct script_cache *s, struct script *script, struct sandbox *sandbox)
{
    struct script **ring_entry = &s->sandboxed[s->next_sandbox++ % SCRIPT_SANDBOXES_MAX];

    if (*ring_entry != NULL) {
        sandbox_free((*ring_entry)->sandbox);
        (*ring_entry)->sandbox = NULL;
    }
    *ring_entry = script;
    script->sandbox = sandbox;
}

static struct sandbox *compile_in_new_sandbox(const struct script_cache *s, struct bytes text,
                                              struct buf *why)
{
    struct sandbox *sandbox = sandbox_new(s->mem, false);

    sandbox_add_globals(sandbox, s->add_globals);
    if (sandbox_compile(sandbox, SCRIPT_NAME, shebang_skip(text), why)) return sandbox;
    sandbox_free(sandbox);
    return NULL;
}

struct sandbox *script_get_sandbox(struct script_cache *s, struct script *script)
{
    if (script->sandbox != NULL && !sandbox_is_borrowed(script->sandbox)) return script->sandbox;
    struct buf why = buf_new(s->mem);
    struct sandbox *sandbox = compile_in_new_sandbox(s, script->text, &why);
    /* Compiling cannot fail, because script_cache_add() has compiled the same text before. */
    check(sandbox != NULL);
    buf_free(&why);
    if (script->sandbox == NULL)
        assign_sandbox(s, script, sandbox);
    else
        sandbox_free(script->sandbox);
    return script->sandbox = sandbox;
}

struct script *script_cache_find(struct script_cache *s, struct bytes sha)
{
    char lower[SCRIPT_SHA_LEN];

    if (sha.len != sizeof lower) return NULL;
    for (size_t i = 0; i < sizeof lower; i++)
        lower[i] = (char)(sha.at[i] | 0x20);
    struct script *script = hmap_find(&s->by_sha, sha_to_map_key(lower));
    if (script == NULL || memcmp(script->sha, lower, sizeof lower) != 0) return NULL;
    dlist_remove(&s->by_use, &script->link);
    dlist_append(&s->by_use, &script->link);
    return script;
}

struct script *script_cache_add(struct script_cache *s, struct bytes text, struct buf *why)
{
    char sha[SCRIPT_SHA_LEN + 1];

    if (text.len > SCRIPT_TEXT_MAX) {
        buf_putf(why, "script too long: at most %d bytes", SCRIPT_TEXT_MAX);
        return NULL;
    }
    script_sha(text, sha);
    struct script *script = script_cache_find(s, bytes_of_str(sha));
    if (script != NULL) return script;
    uint8_t flags;
    if (!shebang_parse_script_flags(text, &flags, why)) return NULL;
    struct sandbox *sandbox = compile_in_new_sandbox(s, text, why);
    if (sandbox == NULL) return NULL;
    struct script *other = hmap_find(&s->by_sha, sha_to_map_key(sha));
    /* The map is keyed by only 64 bits derived from the SHA1, and a different script has the same
     * 64 bits. That happens only if a client crafts a collision. Evict the cached script. */
    if (other != NULL) evict_script(s, other);

    script = mem_alloc_zeroed(s->mem, sizeof *script);
    uint8_t *copy = mem_alloc(s->mem, text.len);
    if (text.len > 0) memcpy(copy, text.at, text.len);
    script->text = (struct bytes){copy, text.len};
    script->flags = flags;
    memcpy(script->sha, sha, sizeof sha);
    assign_sandbox(s, script, sandbox);
    dlist_append(&s->by_use, &script->link);
    s->bytes += script_size_bytes(script);
    hmap_put(&s->by_sha, sha_to_map_key(sha), script);
    while (s->bytes > SCRIPT_CACHE_BYTES_MAX)
        evict_script(s, CONTAINER_OF(s->by_use.first, struct script, link));
    return script;
}

void script_cache_clear(struct script_cache *s)
{
    while (s->by_use.first != NULL)
        evict_script(s, CONTAINER_OF(s->by_use.first, struct script, link));
}

struct script_cache *script_cache_new(struct mem *mem, lua_CFunction add_globals)
{
    static const uint64_t default_limit_ns = SCRIPT_LIMIT_DEFAULT_NS;
    struct script_cache *s = mem_alloc_zeroed(mem, sizeof *s);

    s->mem = mem;
    s->limit_ns = &default_limit_ns;
    s->add_globals = add_globals;
    s->functions.mem = mem;
    s->by_sha = hmap_new(mem);
    return s;
}

void script_cache_free(struct script_cache *s)
{
    check(s->n_executions == 0);
    script_cache_clear(s);
    library_set_clear(&s->functions);
    hmap_free(&s->by_sha);
    mem_free(s->mem, s, sizeof *s);
}
