/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes library records and maintains the set of FUNCTION libraries; see
 * functions.h. */
#include "script/functions.h"

#include "base/hash.h"
#include "script/sandbox.h"

/* Setting LOWERCASE_BIT converts a letter to lowercase. Among the bytes allowed in names, only the
 * two cases of a letter become equal that way. */
enum { RECORD_VERSION = 1, LOWERCASE_BIT = 0x20 };

bool function_name_is_valid(struct bytes name)
{
    if (name.len == 0 || name.len > FUNCTION_NAME_MAX) return false;
    for (size_t i = 0; i < name.len; i++) {
        const uint8_t c = name.at[i], letter = c | LOWERCASE_BIT;
        if ((letter < 'a' || letter > 'z') && (c < '0' || c > '9') && c != '_') return false;
    }
    return true;
}

uint64_t function_name_hash(struct bytes name)
{
    uint8_t lower[FUNCTION_NAME_MAX] = {0};

    for (size_t i = 0; i < name.len; i++)
        lower[i] = name.at[i] | LOWERCASE_BIT;
    return hash64((struct bytes){lower, name.len});
}

static bool is_same_name(struct bytes a, struct bytes b)
{
    if (a.len != b.len) return false;
    for (size_t i = 0; i < a.len; i++)
        if ((a.at[i] | LOWERCASE_BIT) != (b.at[i] | LOWERCASE_BIT)) return false;
    return true;
}

/* ---- records ---- */

void library_encode_header(struct buf *record, struct bytes name, struct bytes code)
{
    buf_put_u8(record, RECORD_VERSION);
    buf_put_blob(record, name);
    buf_put_blob(record, code);
}

bool library_decode_header(struct cursor *in, struct bytes *name, struct bytes *code)
{
    uint8_t version;

    return get_u8(in, &version) && version == RECORD_VERSION && get_blob(in, name) &&
           function_name_is_valid(*name) && get_blob(in, code);
}

void function_encode(struct buf *record, const struct library_function *f)
{
    buf_put_blob(record, f->name);
    buf_put_u8(record, f->flags);
    buf_put_u8(record, f->description.at != NULL);
    buf_put_blob(record, f->description);
}

bool function_decode_next(struct cursor *in, struct library_function *out)
{
    uint8_t described;

    if (!get_blob(in, &out->name) || !get_u8(in, &out->flags) || !get_u8(in, &described) ||
        !get_blob(in, &out->description))
        return false;
    if (!described) out->description = (struct bytes){NULL, 0};
    return true;
}

static bool library_decode(struct function_library *l)
{
    struct cursor in = cursor_of(buf_bytes(&l->record));

    if (!library_decode_header(&in, &l->name, &l->code)) return false;
    l->functions = in;
    while (cursor_remaining(&in) > 0) {
        uint8_t *at = l->record.at + l->record.len - cursor_remaining(&in);
        struct library_function f;
        if (!function_decode_next(&in, &f) || !function_name_is_valid(f.name)) return false;
        if (hmap_put(&l->by_name, function_name_hash(f.name), at) != NULL) return false;
    }
    return true;
}

static void library_free(struct mem *mem, struct function_library *l)
{
    sandbox_free(l->sandbox);
    hmap_free(&l->by_name);
    buf_free(&l->record);
    mem_free(mem, l, sizeof *l);
}

/* ---- the set of libraries ---- */

/* Returns the index of the library with this name in the sorted array, or the index at
 * which such a library would be inserted. */
static uint32_t library_lower_bound(const struct library_set *set, struct bytes name)
{
    uint32_t at = 0;

    while (at < set->n && bytes_compare(set->libraries[at]->name, name) < 0)
        at++;
    return at;
}

struct function_library *library_set_find(const struct library_set *set, struct bytes name)
{
    const uint32_t at = library_lower_bound(set, name);

    return at < set->n && bytes_equal(set->libraries[at]->name, name) ? set->libraries[at] : NULL;
}

void library_set_remove(struct library_set *set, struct bytes library)
{
    struct function_library *l = library_set_find(set, library);

    if (l == NULL) return;
    for (uint32_t i = library_lower_bound(set, library) + 1; i < set->n; i++)
        set->libraries[i - 1] = set->libraries[i];
    set->n--;
    set->bytes -= l->record.len;
    library_free(set->mem, l);
}

bool library_set_put(struct library_set *set, struct bytes record)
{
    struct function_library *l = mem_alloc(set->mem, sizeof *l);

    *l = (struct function_library){.record = buf_new(set->mem), .by_name = hmap_new(set->mem)};
    buf_put(&l->record, record.at, record.len);
    const bool is_valid = record.len > 0 && library_decode(l);
    if (is_valid) library_set_remove(set, l->name);
    if (!is_valid || set->n == LIBRARIES_MAX) {
        library_free(set->mem, l);
        return false;
    }
    const uint32_t at = library_lower_bound(set, l->name);
    for (uint32_t i = set->n++; i > at; i--)
        set->libraries[i] = set->libraries[i - 1];
    set->libraries[at] = l;
    set->bytes += record.len;
    return true;
}

void library_set_clear(struct library_set *set)
{
    while (set->n > 0)
        library_free(set->mem, set->libraries[--set->n]);
    set->bytes = 0;
}

bool library_set_find_function(const struct library_set *set, struct bytes name,
                               struct library_function *out)
{
    if (!function_name_is_valid(name)) return false;

    const uint64_t hash = function_name_hash(name);
    for (uint32_t i = 0; i < set->n; i++) {
        out->library = set->libraries[i];
        struct cursor in = {hmap_find(&out->library->by_name, hash), out->library->functions.end};
        if (in.at != NULL && function_decode_next(&in, out) && is_same_name(out->name, name))
            return true;
    }
    return false;
}
