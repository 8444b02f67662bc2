/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the notify-keyspace-events setting, and collects events. run/event_rules.c derives the
 * events of a command from its effects. */
#include "data/event.h"

#include "data/eval.h"

bool event_flags_parse(struct bytes letters, uint64_t *flags)
{
    static const char known[] = EVENT_LETTERS;
    uint64_t sum = 0;

    for (size_t i = 0; i < letters.len; i++) {
        const char *at = memchr(known, letters.at[i], sizeof known - 1);
        if (at == NULL && letters.at[i] != 'A') return false;
        sum |= at == NULL ? EVENT_ALL : UINT64_C(1) << (at - known);
    }
    *flags = sum;
    return true;
}

void event_flags_format(uint64_t flags, char out[sizeof EVENT_LETTERS])
{
    if ((flags & EVENT_ALL) == EVENT_ALL) {
        *out++ = 'A';
        flags -= EVENT_ALL;
    }
    for (size_t i = 0; i < sizeof EVENT_LETTERS - 1; i++)
        if ((flags >> i & 1) != 0) *out++ = EVENT_LETTERS[i];
    *out = 0;
}

struct event_collector event_collector_new(struct mem *mem)
{
    return (struct event_collector){
        .out = buf_new(mem), .changes = buf_new(mem), .keys = buf_new(mem)};
}

void event_collector_free(struct event_collector *collector)
{
    buf_free(&collector->out);
    buf_free(&collector->changes);
    buf_free(&collector->keys);
}

void event_append(struct event_collector *collector, uint32_t class, const char *name,
                  struct bytes key)
{
    if ((collector->flags & class) == 0) return;
    buf_put_blob(&collector->out, bytes_of_str(name));
    buf_put_blob(&collector->out, key);
}

void event_record_keymiss(const struct command_call *call, struct bytes key)
{
    const struct command *origin = call->events->origin;

    if (((origin != NULL ? origin : call->command)->flags & CF_WRITE) == 0)
        event_append(call->events, EVENT_MISS, "keymiss", key);
}
