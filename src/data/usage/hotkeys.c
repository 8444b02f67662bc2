/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the measurements of commands, and adds them up by key. See hotkeys.h. */
#include "data/usage/hotkeys.h"

#include <string.h>

#include "base/coroutine.h"

enum { UNDECLARED_KEYS_MAX = 64, WORK_PER_KEY = 8, KEY_BYTES_PER_WORK = 64 };

/* A command in a batch. It is followed by `n_stored` keys, each a struct top_key_id and a name. */
struct sample {
    uint64_t figures[HOTKEYS_METRICS];
    uint32_t n_keys, n_stored, n_undeclared;
    bool is_selected, is_sampled;
};

/* Returns the session that the batch belongs to, or NULL if that session has ended. */
static struct hotkeys_session *session_of(const struct hotkeys *h,
                                          const struct hotkeys_batch *batch)
{
    return h->is_active && h->n_sessions == batch->session ? h->session : NULL;
}

static struct sample read_sample(const struct hotkeys_batch *batch, size_t at)
{
    struct sample sample;

    memcpy(&sample, batch->samples.at + at, sizeof sample);
    return sample;
}

static void write_last_sample(struct hotkeys_batch *batch, const struct sample *sample)
{
    memcpy(batch->samples.at + batch->command_at, sample, sizeof *sample);
}

/* Reads the stored key at `*at`, advances `*at`, and returns the name. */
static const uint8_t *read_key(const struct hotkeys_batch *batch, size_t *at, struct top_key_id *id)
{
    const uint8_t *name = batch->samples.at + *at + sizeof *id;

    memcpy(id, batch->samples.at + *at, sizeof *id);
    *at += sizeof *id + top_key_name_len(*id);
    return name;
}

static void store_key(const struct hotkeys *h, struct hotkeys_batch *batch, struct sample *sample,
                      struct bytes key)
{
    const struct hotkeys_session *session = session_of(h, batch);

    sample->n_keys++;
    if (session == NULL ||
        (session->options.has_slots && !hotkeys_has_slot(&session->options, key_slot(key))))
        return;
    sample->is_selected = true;
    if (!sample->is_sampled) return;
    const struct top_key_id id = {hash64(key), key.len};
    buf_put(&batch->samples, &id, sizeof id);
    buf_put(&batch->samples, key.at, top_key_name_len(id));
    sample->n_stored++;
}

/* Returns the size of a RESP header, such as "$12\r\n". */
static uint64_t header_bytes(uint64_t n)
{
    uint64_t bytes = 4;

    for (; n >= 10; n /= 10)
        bytes++;
    return bytes;
}

void hotkeys_begin_command(struct hotkeys *h, struct hotkeys_batch *batch,
                           const struct command_call *call, struct mem *charged)
{
    struct hotkeys_session *session = h->session;
    struct sample sample = {
        .figures[HOTKEYS_NET] = header_bytes(call->n_args),
        .is_sampled = prng_below(&session->prng, (uint64_t)session->options.sample_ratio) == 0};

    if (batch->n_commands++ == 0) batch->session = h->n_sessions;
    batch->command_at = batch->samples.len;
    (void)buf_extend(&batch->samples, sizeof sample);
    for (uint32_t i = 0; i < call->n_args; i++) {
        sample.figures[HOTKEYS_NET] += header_bytes(call->args[i].len) + call->args[i].len + 2;
        if (charged != NULL) coroutine_charge(charged, 1);
    }
    for (uint32_t at = 0;
         (at = command_next_key(call->command, at, call->args, call->n_args)) != 0;) {
        store_key(h, batch, &sample, call->args[at]);
        if (charged != NULL) coroutine_charge(charged, 1 + call->args[at].len / KEY_BYTES_PER_WORK);
    }
    write_last_sample(batch, &sample);
    batch->undeclared_at = batch->samples.len;
    batch->is_in_script = command_is_script(call->command);
}

void hotkeys_add_undeclared_key(const struct hotkeys *h, struct hotkeys_batch *batch,
                                struct bytes key)
{
    if (!batch->is_in_script) return;
    struct sample sample = read_sample(batch, batch->command_at);
    const uint64_t hash = hash64(key);
    struct top_key_id id;

    if (sample.n_undeclared == UNDECLARED_KEYS_MAX) return;
    for (size_t at = batch->undeclared_at; at < batch->samples.len;) {
        (void)read_key(batch, &at, &id);
        if (id.hash == hash) return;
    }
    sample.n_undeclared++;
    store_key(h, batch, &sample, key);
    write_last_sample(batch, &sample);
}

void hotkeys_end_command(struct hotkeys_batch *batch, uint64_t ns, uint64_t reply_bytes)
{
    struct sample sample = read_sample(batch, batch->command_at);

    sample.figures[HOTKEYS_CPU] = ns;
    sample.figures[HOTKEYS_NET] += reply_bytes;
    write_last_sample(batch, &sample);
    batch->is_in_script = false;
}

static void add_totals(struct hotkeys_session *session, const struct sample *sample)
{
    for (enum hotkeys_metric m = 0; m < HOTKEYS_METRICS; m++) {
        if (sample->n_keys > 0) session->totals[HOTKEYS_ALL][m] += sample->figures[m];
        if (sample->is_selected) session->totals[HOTKEYS_SELECTED][m] += sample->figures[m];
        if (sample->n_stored > 0) session->totals[HOTKEYS_SAMPLED][m] += sample->figures[m];
    }
}

void hotkeys_add_batch(struct hotkeys *h, struct hotkeys_batch *batch, uint64_t shared_ns,
                       bool has_replied, struct mem *charged)
{
    struct hotkeys_session *session;
    struct sample sample = {.n_stored = 0};
    struct top_key_id id;

    for (size_t at = 0; at < batch->samples.len && (session = session_of(h, batch)) != NULL;) {
        if (sample.n_stored == 0) {
            sample = read_sample(batch, at);
            at += sizeof sample;
            sample.figures[HOTKEYS_CPU] += shared_ns / batch->n_commands;
            if (!has_replied) sample.figures[HOTKEYS_NET] = 0;
            add_totals(session, &sample);
        } else {
            const uint8_t *name = read_key(batch, &at, &id);
            sample.n_stored--;
            for (enum hotkeys_metric m = 0; m < HOTKEYS_METRICS; m++)
                if (session->options.has_metric[m])
                    top_keys_add(&session->keys[m], id, name, sample.figures[m] / sample.n_keys);
        }
        if (charged != NULL) coroutine_charge(charged, WORK_PER_KEY);
    }
    hotkeys_discard_batch(batch);
}

void hotkeys_discard_batch(struct hotkeys_batch *batch)
{
    if (batch->samples.mem != NULL) buf_free(&batch->samples);
    *batch = (struct hotkeys_batch){.n_commands = 0};
}

void hotkeys_free(struct hotkeys *h, struct mem *mem)
{
    if (h->session == NULL) return;
    for (enum hotkeys_metric m = 0; m < HOTKEYS_METRICS; m++)
        top_keys_free(&h->session->keys[m]);
    mem_free(mem, h->session, sizeof *h->session);
    h->session = NULL;
    h->is_active = false;
}
