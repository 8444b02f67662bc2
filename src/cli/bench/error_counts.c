/* SPDX-License-Identifier: Apache-2.0 */
/* Counts benchmark errors by error code. */
#include "cli/bench/error_counts.h"

#include "base/text.h"

static struct error_count *find_or_add_error_code(struct error_counts *f, struct bytes text)
{
    struct bytes rest = text, word = text;
    char code[ERROR_COUNT_CODE_MAX];

    (void)bytes_pop_until(&rest, ' ', &word);
    copy_to_str(code, sizeof code, word);
    for (uint32_t i = 0; i < f->n; i++)
        if (strcmp(f->items[i].code, code) == 0) return &f->items[i];
    if (f->n == ERROR_COUNTS_MAX) return &f->items[ERROR_COUNTS_MAX - 1];
    struct error_count *counter = &f->items[f->n++];
    const bool is_last = f->n == ERROR_COUNTS_MAX;
    copy_to_str(counter->code, sizeof counter->code, is_last ? BYTES_OF("OTHERS") : word);
    copy_to_str(counter->text, sizeof counter->text,
                is_last ? BYTES_OF("OTHERS errors with other codes") : text);
    return counter;
}

void error_counts_add(struct error_counts *f, struct bytes text, uint64_t count)
{
    find_or_add_error_code(f, text)->count += count;
}

void error_counts_merge(struct error_counts *into, const struct error_counts *from)
{
    for (uint32_t i = 0; i < from->n; i++)
        error_counts_add(into, bytes_of_str(from->items[i].text), from->items[i].count);
}
