/* SPDX-License-Identifier: Apache-2.0 */
/* Implements imported_libraries.h. */
#include "migrate/apply/imported_libraries.h"

#include <ctype.h>

#include "libclient/reply_text.h"
#include "migrate/apply/apply_state.h"
#include "migrate/apply/provenance.h"

/* ---- lists of names ---- */

static void add_name(struct buf *names, struct bytes name)
{
    if (name.len == 0 || text_has_line(buf_bytes(names), name)) return;
    buf_put_line(names, name);
}

/* Adds the names in `from` that are not in `except`. */
static void add_names(struct buf *names, struct bytes from, struct bytes except)
{
    while (from.len > 0) {
        const struct bytes name = next_token(&from, '\n');
        if (!text_has_line(except, name)) add_name(names, name);
    }
}

void imported_libraries_add_name(struct buf *names, struct bytes code)
{
    struct bytes line = next_token(&code, '\n');
    size_t len = 0;

    next_token(&line, '=');
    if (!bytes_skip_prefix(&line, "\"")) bytes_skip_prefix(&line, "'");
    while (len < line.len && (isalnum(line.at[len]) || line.at[len] == '_'))
        len++;
    add_name(names, (struct bytes){line.at, len});
}

/* ---- sennit's libraries ---- */

static bool list_libraries(struct applier *a, struct buf *names)
{
    const struct resp_value *list = APPLY_CALL(a, 0, "FUNCTION", "LIST");

    for (uint32_t i = 0; list != NULL && i < list->n; i++)
        add_name(names, row_get_text(value_array_at(list, i), "library_name"));
    return list != NULL;
}

static bool delete_library(struct applier *a, struct bytes name)
{
    return apply_call(a, 0, WORDS(BYTES_OF("FUNCTION"), BYTES_OF("DELETE"), name)) != NULL ||
           strstr(a->error, "not found") != NULL;
}

/* Changes the record if it is available, and either exists or `creates` is set. */
static bool update_record(struct applier *a, struct bytes added, struct bytes removed, bool creates)
{
    struct buf old = buf_new(&a->mem), names = buf_new(&a->mem);
    bool ok = true;

    if (provenance_load(a, PROVENANCE_LIBRARIES, &old) && (creates || old.len > 0)) {
        buf_put_u8(&names, '\n');
        add_names(&names, buf_bytes(&old), removed);
        add_names(&names, added, BYTES_OF(""));
        ok = bytes_equal(buf_bytes(&old), buf_bytes(&names)) ||
             provenance_store(a, PROVENANCE_LIBRARIES, buf_bytes(&names));
    }
    buf_free(&old);
    buf_free(&names);
    return ok;
}

enum apply_result imported_libraries_replace(struct applier *a, struct bytes names)
{
    struct buf old = buf_new(&a->mem), gone = buf_new(&a->mem);
    bool ok = true;

    if (provenance_load(a, PROVENANCE_LIBRARIES, &old)) add_names(&gone, buf_bytes(&old), names);
    for (struct bytes rest = buf_bytes(&gone); ok && rest.len > 0;)
        ok = delete_library(a, next_token(&rest, '\n'));
    ok = ok && update_record(a, names, buf_bytes(&gone), true);
    buf_free(&old);
    buf_free(&gone);
    return ok ? APPLY_OK : APPLY_FAILED;
}

/* ---- commands ---- */

/* Without a record, all libraries count as imported. */
static bool run_flush(struct applier *a)
{
    struct buf record = buf_new(&a->mem);
    const bool has_record = provenance_load(a, PROVENANCE_LIBRARIES, &record) && record.len > 0;

    buf_free(&record);
    return has_record ? imported_libraries_replace(a, BYTES_OF("")) == APPLY_OK
                      : APPLY_CALL(a, 0, "FUNCTION", "FLUSH") != NULL;
}

static bool run_load(struct applier *a, struct bytes code)
{
    const struct bytes args[] = {BYTES_OF("FUNCTION"), BYTES_OF("LOAD"), BYTES_OF("REPLACE"), code};
    struct buf name = buf_new(&a->mem);

    imported_libraries_add_name(&name, code);
    const bool ok = update_record(a, buf_bytes(&name), BYTES_OF(""), false) &&
                    apply_call(a, 0, args, 4) != NULL;
    buf_free(&name);
    return ok;
}

/* The payload may be compressed, so the new names are taken from sennit afterwards. */
static bool run_restore(struct applier *a, struct bytes payload)
{
    const struct bytes args[] = {BYTES_OF("FUNCTION"), BYTES_OF("RESTORE"), payload,
                                 BYTES_OF("REPLACE")};
    struct buf before = buf_new(&a->mem), after = before, added = before;
    bool ok = list_libraries(a, &before) && apply_call(a, 0, args, 4) != NULL &&
              list_libraries(a, &after);

    add_names(&added, buf_bytes(&after), buf_bytes(&before));
    ok = ok && update_record(a, buf_bytes(&added), BYTES_OF(""), false);
    buf_free(&before);
    buf_free(&after);
    buf_free(&added);
    return ok;
}

enum apply_result imported_libraries_run_command(struct applier *a, const struct bytes *args,
                                                 uint32_t n_args)
{
    const struct bytes last = args[n_args - 1];
    bool ok;

    if (bytes_equal_nocase(args[1], "load"))
        ok = run_load(a, last);
    else if (bytes_equal_nocase(args[1], "restore"))
        ok = (!bytes_equal_nocase(last, "flush") || run_flush(a)) && run_restore(a, args[2]);
    else if (bytes_equal_nocase(args[1], "delete"))
        ok = delete_library(a, last) && update_record(a, BYTES_OF(""), last, false);
    else
        ok = run_flush(a);
    return ok ? APPLY_OK : APPLY_FAILED;
}
