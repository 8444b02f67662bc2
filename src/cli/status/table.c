/* SPDX-License-Identifier: Apache-2.0 */
/* Builds a text table from cells that name their columns. See table.h. */
#include "cli/status/table.h"

#include <stdarg.h>
#include <string.h>

enum { COMPACT_WIDTH = 100, CELL_BYTES_MAX = 256 };

struct cell_table cell_table_new(uint32_t n_id_columns)
{
    return (struct cell_table){
        .text = {.n_id_columns = n_id_columns, .width_max = terminal_width()}};
}

void cell_text(struct cell_table *t, const char *header, unsigned flags, struct bytes text)
{
    const uint32_t n = t->text.n_columns;

    if (n == 0 || (n == t->text.n_cells && strcmp(header, t->columns[0].header) != 0)) {
        check(n < TEXT_TABLE_COLUMNS_MAX);
        t->columns[t->text.n_columns++] = (struct text_column){
            header, flags & (COLUMN_NUMBER | COLUMN_OPTIONAL)};
    }
    check(strcmp(header, t->columns[t->text.n_cells % t->text.n_columns].header) == 0);
    text_table_add(&t->text, text,
                   (flags & CELL_ERROR) != 0     ? STYLE_ERROR
                   : (flags & CELL_WARNING) != 0 ? STYLE_WARNING
                                                 : STYLE_PLAIN);
}

void cell_printf(struct cell_table *t, const char *header, unsigned flags, const char *format, ...)
{
    char text[CELL_BYTES_MAX];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    cell_text(t, header, flags, bytes_of_str(text));
}

void cell_number(struct cell_table *t, const char *header, unsigned flags, int64_t v)
{
    char text[I64_TEXT_MAX];

    cell_text(t, header, flags | COLUMN_NUMBER,
              (struct bytes){(const uint8_t *)text, v < 0 ? 0 : format_i64(text, v)});
}

void cell_with_unit(struct cell_table *t, const char *header, unsigned flags, int64_t v,
                    const char *format(uint64_t, char[UNIT_TEXT_MAX]))
{
    char text[UNIT_TEXT_MAX];

    cell_text(t, header, flags | COLUMN_NUMBER,
              bytes_of_str(v < 0 ? "" : format((uint64_t)v, text)));
}

const char *format_per_minute(uint64_t n, char text[UNIT_TEXT_MAX])
{
    snprintf(text, UNIT_TEXT_MAX, "%u/min", (unsigned)n);
    return text;
}

void cell_table_finish(struct cell_table *t, const char *before, struct screen *screen)
{
    t->text.columns = t->columns;
    t->text.show_all = screen->all;
    t->text.optional_width_max = screen->compact ? COMPACT_WIDTH : 0;
    if (t->text.n_cells > 0) {
        fputs(before, screen->out);
        text_table_print(&t->text, screen->out, screen->coloured);
    }
    text_table_free(&t->text);
}
