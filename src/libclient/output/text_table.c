/* SPDX-License-Identifier: Apache-2.0 */
/* Lays out and prints text tables; text_table.h describes how a wide table is split. */
#include "libclient/output/text_table.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "base/utf8.h"
#include "host/os/allocation.h"

enum { COLUMN_GAP = 2 }; /* Spaces before each column. */

struct text_table text_table_new(const struct text_column *columns, uint32_t n)
{
    check(n <= TEXT_TABLE_COLUMNS_MAX);
    return (struct text_table){
        .columns = columns, .n_columns = n, .n_id_columns = 1, .width_max = terminal_width()};
}

uint32_t terminal_width(void)
{
    struct winsize size;

    if (isatty(STDOUT_FILENO) == 0 || ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) != 0) return 0;
    return size.ws_col;
}

void text_table_add(struct text_table *table, struct bytes text, enum text_style style)
{
    if (table->n_cells == table->cells_cap) {
        table->cells_cap = table->cells_cap == 0 ? 64 : table->cells_cap * 2;
        table->cells = realloc_or_exit(table->cells, table->cells_cap * sizeof *table->cells);
    }
    const size_t escaped_max = text.len * UTF8_ESCAPE_BYTES;
    char *escaped = malloc_or_exit(escaped_max + 1);
    const size_t len = escaped_max == 0 ? 0 : utf8_escape(&text, escaped, escaped_max);
    table->cells[table->n_cells++] = (struct text_cell){escaped, len, style};
}

void text_table_addf(struct text_table *table, enum text_style style, const char *format, ...)
{
    char text[256];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    text_table_add(table, bytes_of_str(text), style);
}

void set_text_style(FILE *out, bool coloured, enum text_style style)
{
    static const char *const codes[] = {[STYLE_PLAIN] = "\033[0m",
                                        [STYLE_HEADER] = "\033[2m",
                                        [STYLE_WARNING] = "\033[33m",
                                        [STYLE_ERROR] = "\033[31m"};

    if (coloured) fputs(codes[style], out);
}

static void print_cell(FILE *out, struct bytes text, size_t width, bool align_right, bool is_last)
{
    const int pad = (int)(width - text.len);

    if (align_right) fprintf(out, "%*s", pad, "");
    fwrite(text.at, 1, text.len, out);
    if (!align_right && !is_last) fprintf(out, "%*s", pad, "");
}

static struct bytes cell_text(const struct text_cell *cell)
{
    return cell->len == 0 ? BYTES_OF("-") : (struct bytes){(const uint8_t *)cell->text, cell->len};
}

/* ---- printing a table, or one section of a split table ---- */

/* The columns of one section of a table that is too wide and is therefore printed in
 * several sections. */
struct table_section {
    uint32_t columns[TEXT_TABLE_COLUMNS_MAX], n;
    size_t width;
};

static void add_section_column(struct table_section *section, uint32_t column, const size_t *widths)
{
    if (widths[column] == 0) return;
    section->columns[section->n++] = column;
    section->width += COLUMN_GAP + widths[column];
}

/* Prints one row of `cells`, or the header row if `cells` is NULL. */
static void print_row(const struct text_table *table, FILE *out, bool coloured,
                      const struct table_section *section, const struct text_cell *cells,
                      const size_t *widths)
{
    for (uint32_t i = 0; i < section->n; i++) {
        const uint32_t at = section->columns[i];
        const struct text_column *column = &table->columns[at];
        const enum text_style style = cells == NULL ? STYLE_HEADER : cells[at].style;
        const struct bytes text = cells == NULL ? bytes_of_str(column->header)
                                                : cell_text(&cells[at]);

        fprintf(out, "%*s", COLUMN_GAP, "");
        if (style != STYLE_PLAIN) set_text_style(out, coloured, style);
        print_cell(out, text, widths[at], (column->flags & COLUMN_NUMBER) != 0,
                   i + 1 == section->n);
        if (style != STYLE_PLAIN) set_text_style(out, coloured, STYLE_PLAIN);
    }
    fputc('\n', out);
}

/* Returns whether the row has text in `section`, not counting the columns that identify the row.
 * Rows without text appear only in the first section. */
static bool row_has_text_in_section(const struct text_table *table,
                                    const struct table_section *section,
                                    const struct text_cell *cells)
{
    for (uint32_t i = 0; i < section->n; i++)
        if (section->columns[i] >= table->n_id_columns && cells[section->columns[i]].len > 0)
            return true;
    return false;
}

static void print_section(const struct text_table *table, FILE *out, bool coloured,
                          const struct table_section *section, const size_t *widths, bool is_first)
{
    if (!is_first) fputc('\n', out);
    print_row(table, out, coloured, section, NULL, widths);
    for (uint32_t i = 0; i < table->n_cells; i += table->n_columns)
        if (is_first || row_has_text_in_section(table, section, table->cells + i))
            print_row(table, out, coloured, section, table->cells + i, widths);
}

/* ---- one cell per line, for very narrow terminals ---- */

static void print_one_cell_per_line(const struct text_table *table, FILE *out, bool coloured,
                                    const size_t *widths)
{
    size_t header_width = 0;

    for (uint32_t i = 0; i < table->n_columns; i++)
        if (widths[i] > 0 && strlen(table->columns[i].header) > header_width)
            header_width = strlen(table->columns[i].header);
    for (uint32_t i = 0; i < table->n_cells; i++) {
        const struct text_cell *cell = &table->cells[i];
        const uint32_t column = i % table->n_columns;
        if (i > 0 && column == 0) fputc('\n', out);
        if (cell->len == 0 || widths[column] == 0) continue;
        fprintf(out, "  %-*s  ", (int)header_width, table->columns[column].header);
        set_text_style(out, coloured, cell->style);
        const struct bytes text = cell_text(cell);
        fwrite(text.at, 1, text.len, out);
        set_text_style(out, coloured, STYLE_PLAIN);
        fputc('\n', out);
    }
}

/* ---- choosing the layout ---- */

static void measure_columns(const struct text_table *table, size_t widths[TEXT_TABLE_COLUMNS_MAX])
{
    check(table->n_cells % table->n_columns == 0);
    for (uint32_t i = 0; i < table->n_cells; i++) {
        const uint32_t column = i % table->n_columns;
        if (table->cells[i].len > widths[column]) widths[column] = table->cells[i].len;
    }
    for (uint32_t i = 0; i < table->n_columns; i++) {
        const size_t header_width = strlen(table->columns[i].header);
        if ((widths[i] > 0 || table->n_cells == 0) && header_width > widths[i])
            widths[i] = header_width;
    }
}

static size_t total_width(const struct text_table *table, const size_t *widths)
{
    size_t width = 0;

    for (uint32_t i = 0; i < table->n_columns; i++)
        width += widths[i] == 0 ? 0 : COLUMN_GAP + widths[i];
    return width;
}

static bool exceeds_width_limit(const struct text_table *table, const size_t *widths)
{
    return table->width_max > 0 && total_width(table, widths) > table->width_max;
}

/* Omits optional columns, from right to left, until the table fits. Returns whether any column was
 * omitted. */
static bool omit_optional_columns(const struct text_table *table,
                                  size_t widths[TEXT_TABLE_COLUMNS_MAX])
{
    bool has_omitted = false;

    for (uint32_t i = table->n_columns; i-- > 0;) {
        const bool too_wide = table->optional_width_max > 0 &&
                              total_width(table, widths) > table->optional_width_max;
        if (!too_wide && !exceeds_width_limit(table, widths)) break;
        if ((table->columns[i].flags & COLUMN_OPTIONAL) == 0 || widths[i] == 0) continue;
        widths[i] = 0;
        has_omitted = true;
    }
    return has_omitted;
}

static struct table_section section_with_id_columns(const struct text_table *table,
                                                    const size_t *widths)
{
    struct table_section section = {.n = 0};

    for (uint32_t i = 0; i < table->n_id_columns; i++)
        add_section_column(&section, i, widths);
    return section;
}

bool text_table_print(const struct text_table *table, FILE *out, bool coloured)
{
    size_t widths[TEXT_TABLE_COLUMNS_MAX] = {0}; /* A width of 0 omits the column. */
    bool has_omitted = false, is_first = true;

    measure_columns(table, widths);
    if (!table->show_all) has_omitted = omit_optional_columns(table, widths);
    struct table_section section = section_with_id_columns(table, widths);
    const size_t id_width = section.width;
    for (uint32_t i = table->n_id_columns;
         i < table->n_columns && exceeds_width_limit(table, widths); i++)
        if (id_width > table->width_max / 2 ||
            id_width + COLUMN_GAP + widths[i] > table->width_max) {
            print_one_cell_per_line(table, out, coloured, widths);
            return !has_omitted;
        }
    for (uint32_t i = table->n_id_columns; i < table->n_columns; i++) {
        if (table->width_max > 0 && widths[i] > 0 &&
            section.width + COLUMN_GAP + widths[i] > table->width_max) {
            print_section(table, out, coloured, &section, widths, is_first);
            section = section_with_id_columns(table, widths);
            is_first = false;
        }
        add_section_column(&section, i, widths);
    }
    print_section(table, out, coloured, &section, widths, is_first);
    return !has_omitted;
}

/* ---- wrapped text ---- */

void print_escaped(FILE *out, struct bytes text)
{
    char escaped[256];

    while (text.len > 0)
        fwrite(escaped, 1, utf8_escape(&text, escaped, sizeof escaped), out);
}

void print_wrapped(FILE *out, uint32_t width, uint32_t indent, const char *text)
{
    size_t column = indent;

    for (bool first = true; *text != 0; first = false) {
        const size_t len = strcspn(text, " ");
        if (!first && width > 0 && column + 1 + len > width) {
            fprintf(out, "\n%*s", (int)indent, "");
            column = indent;
        } else if (!first) {
            fputc(' ', out);
            column++;
        }
        print_escaped(out, (struct bytes){(const uint8_t *)text, len});
        column += len;
        text += len + (text[len] == ' ');
    }
}

void text_table_free(struct text_table *table)
{
    for (uint32_t i = 0; i < table->n_cells; i++)
        free(table->cells[i].text);
    free(table->cells);
    *table = (struct text_table){.columns = table->columns, .n_columns = table->n_columns};
}
