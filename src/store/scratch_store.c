/* SPDX-License-Identifier: Apache-2.0 */
/* A temporary store for running commands outside any shard. See scratch_store.h. */
#include "store/scratch_store.h"

#include "base/coroutine.h"
#include "store/disk/kv_memory.h"
#include "store/store.h"

struct scratch_store {
    struct mem *mem;
    /* The storage engine under `store`. It stays empty, because this temporary store
     * never commits its changes. */
    struct kv_memory *engine;
    struct store *store;
    struct wall_time now;
    uint64_t n_effects;
};

struct scratch_store *scratch_store_new(struct mem *mem, struct wall_time now)
{
    struct scratch_store *w = mem_alloc(mem, sizeof *w);
    bool found;

    *w = (struct scratch_store){.mem = mem, .engine = kv_memory_new(mem), .now = now};
    const struct store_config config = {.kv = kv_memory_as_kv(w->engine), .mem = mem};
    w->store = store_open(&config, &found);
    return w;
}

void scratch_store_free(struct scratch_store *w)
{
    store_free(w->store);
    kv_memory_free(w->engine);
    mem_free(w->mem, w, sizeof *w);
}

uint64_t scratch_store_effect_count(const struct scratch_store *w)
{
    return w->n_effects;
}

/* ---- the callbacks of struct view ---- */

/* Returns the store, and charges for one access to it (base/coroutine.h). */
static struct store *store_from_ctx(void *ctx)
{
    enum { WORK_ACCESS = 16 };
    const struct scratch_store *w = ctx;

    coroutine_charge(w->mem, WORK_ACCESS);
    return w->store;
}

static bool on_view_find(void *ctx, struct bytes key, struct item *out)
{
    return store_find(store_from_ctx(ctx), key, out);
}

static void on_view_emit(void *ctx, const struct effect *e)
{
    struct scratch_store *w = ctx;

    w->n_effects++;
    store_stage(w->store, (struct log_index){1}, e);
    coroutine_charge(w->mem, 32 + (e->field.len > 0 ? e->field.len + e->value.len : 0) / 2);
}

static bool on_view_next_key(void *ctx, struct key_walk *walk, struct bytes *key, struct item *out)
{
    return store_walk(store_from_ctx(ctx), walk, key, out);
}

static uint64_t on_view_count(void *ctx)
{
    return store_key_count(store_from_ctx(ctx));
}

static void on_view_read(void *ctx, struct bytes key, uint64_t from, uint64_t len, struct buf *out)
{
    store_read_value(store_from_ctx(ctx), key, from, len, out);
}

static struct bytes on_view_page(void *ctx, struct tree_id id, uint64_t number)
{
    return store_get_page(store_from_ctx(ctx), id, number);
}

static void on_view_read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    store_read_page(store_from_ctx(ctx), id, number, out);
}

/* Refuses access to a key that the command's arguments do not name, because such a key
 * was not copied into this temporary store. */
static enum error_code reject_undeclared_key(void *ctx, struct bytes key, bool writes)
{
    (void)ctx;
    (void)key;
    (void)writes;
    return ERROR_CROSSSLOT;
}

void scratch_store_run_command(struct scratch_store *w, const struct command *command,
                               const struct bytes *args, uint32_t n_args, struct reply *reply)
{
    const struct view view = {
        .ctx = w,
        .find = on_view_find,
        .emit = on_view_emit,
        .next_key = on_view_next_key,
        .count_keys = on_view_count,
        .read_value = on_view_read,
        .get_page = on_view_page,
        .get_string_page = on_view_page,
        .read_page = on_view_read_page,
        .check_undeclared_key = reject_undeclared_key,
        .allows_batches = true,
        .scratch = mem_temporary(reply->out->mem),
    };
    struct prng prng = prng_seed((uint64_t)w->now.ms);
    bool stopped = false;
    const struct command_call call = {
        .command = command,
        .args = args,
        .n_args = n_args,
        .now = w->now,
        .prng = &prng,
        .view = &view,
        .reply = reply,
        .reply_start = reply->out->len,
        .may_write = true,
        .scan_keys_max = 1,
        .aborted = &stopped,
    };

    command_run(&call);
}
