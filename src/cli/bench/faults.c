/* SPDX-License-Identifier: Apache-2.0 */
/* Counts benchmark errors by error code. */
#include "cli/bench/faults.h"

static void copy_text(char *out, size_t room, struct bytes text)
{
    const size_t len = text.len < room ? text.len : room - 1;

    memcpy(out, text.at, len);
    out[len] = 0;
}

static struct fault *fault_of(struct faults *f, struct bytes text)
{
    const uint8_t *space = memchr(text.at, ' ', text.len);
    const struct bytes word = {text.at, space != NULL ? (size_t)(space - text.at) : text.len};
    char code[FAULT_CODE_MAX];

    copy_text(code, sizeof code, word);
    for (uint32_t i = 0; i < f->n; i++)
        if (strcmp(f->all[i].code, code) == 0) return &f->all[i];
    if (f->n == FAULTS_MAX) return &f->all[FAULTS_MAX - 1];
    struct fault *fault = &f->all[f->n++];
    const bool is_last = f->n == FAULTS_MAX;
    copy_text(fault->code, sizeof fault->code, is_last ? BYTES_OF("OTHERS") : word);
    copy_text(fault->text, sizeof fault->text,
              is_last ? BYTES_OF("OTHERS errors with other codes") : text);
    return fault;
}

void faults_add(struct faults *f, struct bytes text, uint64_t count)
{
    fault_of(f, text)->count += count;
}

void faults_merge(struct faults *into, const struct faults *from)
{
    for (uint32_t i = 0; i < from->n; i++)
        faults_add(into, bytes_of_str(from->all[i].text), from->all[i].count);
}
