/* SPDX-License-Identifier: Apache-2.0 */
/* Sends commands to the target cluster. See target.h. */
#include "mirror/target/target.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "base/text.h"
#include "host/os/memory.h"
#include "libclient/report.h"

enum { CONNECT_TIMEOUT_MS = 2000, RETRY_STEP_MS = 50, RETRY_MAX_MS = 1000 };

enum mirror_result target_set_error(struct target *t, enum mirror_result result, const char *format,
                                    ...)
{
    char text[sizeof t->error];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    memcpy(t->error, text, sizeof text);
    return result;
}

enum mirror_result target_open(struct target *t, const struct cli_target *address)
{
    struct cluster_link *l = &t->link;

    *t = (struct target){.mem = memory_malloc_allocator(), .refusal.kind = VALUE_NULL};
    t->keyspaces = hmap_new(&t->mem);
    const bool is_open = link_open_at_least_one(l, address, CALL_TIMEOUT_MS);
    l->timeout_ms = CONNECT_TIMEOUT_MS;
    l->on_connect = link_enable_import;
    if (is_open && link_enable_import(l)) return MIRROR_OK;
    const bool is_refused = l->is_denied || (l->is_open && !is_transient_error(l->client.values));
    link_close(l);
    return target_set_error(t, is_refused ? MIRROR_FAILED : MIRROR_RETRY, "target: %s",
                            is_open || l->is_denied ? l->error : l->client.error);
}

void target_close(struct target *t)
{
    struct target_keyspace *k;

    for (uint64_t at = 0; (k = hmap_next_value(&t->keyspaces, &at)) != NULL;) {
        for (uint32_t i = 0; i < k->n_shards; i++)
            buf_free(&k->shards[i].effects);
        if (k->n_shards > 0) mem_free(&t->mem, k->shards, k->n_shards * sizeof *k->shards);
        buf_free(&k->policy);
        buf_free(&k->stored);
        buf_free(&k->next_stored);
        mem_free(&t->mem, k, sizeof *k);
    }
    hmap_free(&t->keyspaces);
    if (t->slot_tags != NULL) mem_free(&t->mem, t->slot_tags, SLOTS * sizeof *t->slot_tags);
    link_close(&t->link);
}

/* ---- pipelines ---- */

struct pipeline pipeline_new(struct target *t)
{
    return (struct pipeline){buf_new(&t->mem), 0, t->has_selected ? -1 : 0, !t->has_selected};
}

void pipeline_add(struct pipeline *p, const struct bytes *args, uint32_t n_args)
{
    resp_encode_command(&p->bytes, args, n_args);
    p->n_commands++;
}

void pipeline_select(struct target *t, struct pipeline *p, uint8_t database)
{
    char number[4];

    if (p->database == database) return;
    snprintf(number, sizeof number, "%u", database);
    pipeline_add(p, WORDS(BYTES_OF("SELECT"), bytes_of_str(number)));
    p->database = database;
    t->has_selected = true;
}

/* Keeps the first error in a reply, which may be the array of an EXEC. */
static void keep_first_error(struct target *t, const struct resp_value *reply)
{
    for (uint32_t i = 0; i < reply->span && t->refusal.kind != VALUE_ERROR; i++) {
        if (reply[i].kind != VALUE_ERROR) continue;
        copy_to_str(t->refusal_text, sizeof t->refusal_text, reply[i].text);
        t->refusal = (struct resp_value){VALUE_ERROR, bytes_of_str(t->refusal_text), .span = 1};
    }
}

enum mirror_result target_send_once(struct target *t, const struct pipeline *p)
{
    struct cluster_link *l = &t->link;

    t->refusal = (struct resp_value){.kind = VALUE_NULL};
    if (p->n_commands == 0) return MIRROR_OK;
    if (!l->is_open && !link_reconnect(l))
        return target_set_error(t, l->is_denied ? MIRROR_FAILED : MIRROR_RETRY, "target: %s",
                                l->error);
    /* Other commands may have selected a database since the pipeline was begun. */
    const bool selects = p->starts_in_zero && t->has_selected;
    bool ok = (!selects || resp_client_send_command(&l->client, COMMAND_WORDS("SELECT", "0"))) &&
              resp_client_send(&l->client, buf_bytes(&p->bytes));
    for (uint32_t i = 0; ok && i < p->n_commands + selects; i++)
        if ((ok = resp_client_receive(&l->client, &t->reply))) keep_first_error(t, t->reply);
    if (ok && t->refusal.kind != VALUE_ERROR) return MIRROR_OK;
    const bool is_temporary = !ok || is_transient_or_full_error(&t->refusal);
    (void)target_set_error(t, MIRROR_RETRY, "target: %s", ok ? t->refusal_text : l->client.error);
    if (is_temporary) link_avoid_server(l);
    return is_temporary ? MIRROR_RETRY : MIRROR_FAILED;
}

bool target_wait_to_retry(struct target *t)
{
    if (t->deadline_ms != 0 && clock_ms() >= t->deadline_ms) return false;
    if (t->n_failures == 0) print_problem("%s; retrying", t->error);
    sleep_ms((unsigned)min_u64((uint64_t)t->n_failures++ * RETRY_STEP_MS, RETRY_MAX_MS));
    return true;
}

enum mirror_result target_call(struct target *t, int database, const struct bytes *args,
                               uint32_t n_args)
{
    const uint32_t n_failures = t->n_failures;
    struct pipeline p = pipeline_new(t);
    enum mirror_result result;

    if (database >= 0) pipeline_select(t, &p, (uint8_t)database);
    pipeline_add(&p, args, n_args);
    do {
        result = target_send_once(t, &p);
    } while (result == MIRROR_RETRY && target_wait_to_retry(t));
    t->n_failures = n_failures;
    buf_free(&p.bytes);
    return result;
}

enum mirror_result target_call_strings(struct target *t, int database, int n,
                                       const char *const *args)
{
    struct bytes words[LINK_ARGS_MAX];

    for (int i = 0; i < n; i++)
        words[i] = bytes_of_str(args[i]);
    return target_call(t, database, words, (uint32_t)n);
}

enum mirror_result target_call_blobs(struct target *t, struct bytes args)
{
    struct bytes words[LINK_ARGS_MAX];
    uint32_t n = 0;

    for (struct cursor in = cursor_of(args); n < LINK_ARGS_MAX && get_blob(&in, &words[n]);)
        n++;
    return target_call(t, -1, words, n);
}
