/* SPDX-License-Identifier: Apache-2.0 */
/* Implements libraries.h. */
#include "migrate/file/libraries.h"

#include "backup/metadata.h"
#include "data/command.h"
#include "data/rdb/dump.h"
#include "data/rdb/file_writer.h"
#include "data/script/library_check.h"
#include "libclient/report.h"
#include "migrate/apply/imported_libraries.h"

struct import_libraries import_libraries_new(struct mem *mem)
{
    return (struct import_libraries){command_new_script_cache(mem), buf_new(mem), buf_new(mem), 0};
}

void import_libraries_free(struct import_libraries *f)
{
    script_cache_free(f->scripts);
    buf_free(&f->dump);
    buf_free(&f->names);
}

/* Replaces the bytes that could control a terminal. Lua errors quote the library's code. */
static void make_printable(struct buf *text)
{
    for (size_t i = 0; i < text->len; i++)
        if (text->at[i] < ' ' || text->at[i] > '~') text->at[i] = '?';
}

bool import_libraries_add(struct import_libraries *f, struct bytes code, struct buf *why)
{
    if (!library_check_add(f->scripts, code, why)) {
        make_printable(why);
        return false;
    }
    rdb_put_function(&f->dump, code);
    imported_libraries_add_name(&f->names, code);
    f->n_libraries++;
    return true;
}

bool import_libraries_check(struct import_libraries *f, struct cluster_link *link, bool overwrite)
{
    if (f->n_libraries == 0) return true;
    struct buf dump = buf_new(f->dump.mem), why = buf_new(f->dump.mem);
    bool ok = metadata_dump_functions(link, &dump);

    if (!ok) buf_putf(&why, "%s", link->error);
    if (ok && dump.len > 0)
        ok = library_check_against_existing(f->scripts, buf_bytes(&dump), overwrite, &why);
    make_printable(&why);
    if (!ok)
        print_problem("cannot import the function libraries: %.*s%s", BYTES_ARGS(why),
                      dump.len > 0 && !overwrite
                          ? "; --overwrite replaces libraries with the same name"
                          : "");
    dump_put_footer(&f->dump, KIND_STRING, crc64(0, buf_bytes(&f->dump)));
    buf_free(&dump);
    buf_free(&why);
    return ok;
}

bool import_libraries_load(struct import_libraries *f, struct cluster_link *link)
{
    /* After import_libraries_check(), replacing a library is either allowed or harmless. */
    if (f->n_libraries == 0 || metadata_restore_functions(link, &f->dump, true)) return true;
    return print_failure("cannot import the function libraries: %s", link->error);
}
