/* SPDX-License-Identifier: Apache-2.0 */
/* A temporary store for running commands outside any shard. See workbench.h. */
#include "store/workbench.h"

#include "store/disk/kv_memory.h"
#include "store/store.h"

struct workbench {
    struct mem *mem;
    /* The storage engine under `store`. It stays empty, because this temporary store
     * never commits its changes. */
    struct kv_memory *engine;
    struct store *store;
    struct wall now;
    uint64_t effects;
};

struct workbench *workbench_new(struct mem *mem, struct wall now)
{
    struct workbench *w = mem_alloc(mem, sizeof *w);
    bool found;

    *w = (struct workbench){.mem = mem, .engine = kv_memory_new(mem), .now = now};
    const struct store_config config = {.kv = kv_memory_kv(w->engine), .mem = mem};
    w->store = store_open(&config, &found);
    return w;
}

void workbench_free(struct workbench *w)
{
    store_free(w->store);
    kv_memory_free(w->engine);
    mem_free(w->mem, w, sizeof *w);
}

uint64_t workbench_effects(const struct workbench *w)
{
    return w->effects;
}

/* ---- the callbacks of struct view ---- */

static struct store *store_of(void *ctx)
{
    return ((struct workbench *)ctx)->store;
}

static bool view_find(void *ctx, struct bytes key, struct item *out)
{
    return store_find(store_of(ctx), key, out);
}

static void view_emit(void *ctx, const struct effect *e)
{
    struct workbench *w = ctx;

    w->effects++;
    store_stage(w->store, (struct log_index){1}, e);
}

static bool view_walk(void *ctx, struct key_place from, uint32_t skip, struct key_place *place,
                      struct bytes *key, struct item *out)
{
    return store_walk(store_of(ctx), from, skip, place, key, out);
}

static uint64_t view_count(void *ctx)
{
    return store_count(store_of(ctx));
}

static void view_read(void *ctx, struct bytes key, uint64_t from, uint64_t len, struct buf *out)
{
    store_read(store_of(ctx), key, from, len, out);
}

static struct bytes view_page(void *ctx, struct tree_id id, uint64_t number)
{
    return store_page(store_of(ctx), id, number);
}

static void view_read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    store_read_page(store_of(ctx), id, number, out);
}

/* Refuses access to a key that the command's arguments do not name, because such a key
 * was not copied into this temporary store. */
static enum error_code view_touch(void *ctx, struct bytes key, bool writes)
{
    (void)ctx;
    (void)key;
    (void)writes;
    return ERROR_CROSSSLOT;
}

void workbench_run(struct workbench *w, const struct command *command, const struct bytes *args,
                   uint32_t n_args, struct reply *reply)
{
    const struct view view = {
        .ctx = w,
        .find = view_find,
        .emit = view_emit,
        .walk = view_walk,
        .count = view_count,
        .read = view_read,
        .page = view_page,
        .chunk = view_page,
        .read_page = view_read_page,
        .touch = view_touch,
        .batches = true,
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
        .reply_from = reply->out->len,
        .may_write = true,
        .steps_max = 1,
        .stopped = &stopped,
    };

    command_run(&call);
}
