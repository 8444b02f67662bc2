/* SPDX-License-Identifier: Apache-2.0 */
/* Lays out and prints text tables; grid.h describes how a wide table is folded. */
#include "cli/grid.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "base/utf8.h"

enum { GAP = 2 }; /* Spaces before each column. */

struct grid grid_new(const struct grid_column *columns, uint32_t n)
{
    check(n <= GRID_COLUMNS_MAX);
    return (struct grid){.columns = columns, .n_columns = n, .n_names = 1, .width = screen_width()};
}

uint32_t screen_width(void)
{
    struct winsize size;

    if (isatty(STDOUT_FILENO) == 0 || ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) != 0) return 0;
    return size.ws_col;
}

void grid_put(struct grid *g, struct bytes text, enum grid_tone tone)
{
    if (g->n_cells == g->cells_cap) {
        g->cells_cap = g->cells_cap == 0 ? 64 : g->cells_cap * 2;
        g->cells = realloc(g->cells, g->cells_cap * sizeof *g->cells);
        check(g->cells != NULL);
    }
    const size_t most = text.len * UTF8_ESCAPE_BYTES;
    if (g->text_cap - g->text_len < most) {
        g->text_cap = (g->text_len + most) * 2;
        g->text = realloc(g->text, g->text_cap);
        check(g->text != NULL);
    }
    const size_t len = most == 0 ? 0 : utf8_escape(&text, g->text + g->text_len, most);
    g->cells[g->n_cells++] = (struct grid_cell){g->text_len, len, tone};
    g->text_len += len;
}

void grid_putf(struct grid *g, enum grid_tone tone, const char *format, ...)
{
    char text[256];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    grid_put(g, bytes_of_str(text), tone);
}

void tone_set(FILE *out, bool coloured, enum grid_tone tone)
{
    static const char *const codes[] = {[TONE_PLAIN] = "\033[0m",
                                        [TONE_HEAD] = "\033[2m",
                                        [TONE_WARN] = "\033[33m",
                                        [TONE_BAD] = "\033[31m"};

    if (coloured) fputs(codes[tone], out);
}

static void print_cell(FILE *out, struct bytes text, size_t width, bool to_the_right, bool is_last)
{
    const int pad = (int)(width - text.len);

    if (to_the_right) fprintf(out, "%*s", pad, "");
    fwrite(text.at, 1, text.len, out);
    if (!to_the_right && !is_last) fprintf(out, "%*s", pad, "");
}

static struct bytes cell_text(const struct grid *g, const struct grid_cell *cell)
{
    return cell->len == 0 ? BYTES_OF("-")
                          : (struct bytes){(const uint8_t *)g->text + cell->at, cell->len};
}

/* ---- printing a table, or one section of a folded table ---- */

/* The columns of one section of a table that is too wide and is therefore printed in
 * several sections. */
struct part {
    uint32_t columns[GRID_COLUMNS_MAX], n;
    size_t width;
};

static void add(struct part *p, uint32_t column, const size_t *widths)
{
    if (widths[column] == 0) return;
    p->columns[p->n++] = column;
    p->width += GAP + widths[column];
}

/* Prints one row of `cells`, or the header row if `cells` is NULL. */
static void print_row(const struct grid *g, FILE *out, bool coloured, const struct part *p,
                      const struct grid_cell *cells, const size_t *widths)
{
    for (uint32_t i = 0; i < p->n; i++) {
        const uint32_t at = p->columns[i];
        const struct grid_column *column = &g->columns[at];
        const enum grid_tone tone = cells == NULL ? TONE_HEAD : cells[at].tone;
        const struct bytes text = cells == NULL ? bytes_of_str(column->head)
                                                : cell_text(g, &cells[at]);

        fprintf(out, "%*s", GAP, "");
        if (tone != TONE_PLAIN) tone_set(out, coloured, tone);
        print_cell(out, text, widths[at], (column->kind & GRID_NUMBER) != 0, i + 1 == p->n);
        if (tone != TONE_PLAIN) tone_set(out, coloured, TONE_PLAIN);
    }
    fputc('\n', out);
}

/* Returns whether the row has text in the table section `p`, apart from the columns that
 * identify the row. A wide table is printed in several sections, and rows without text
 * appear only in the first. */
static bool says_something(const struct grid *g, const struct part *p,
                           const struct grid_cell *cells)
{
    for (uint32_t i = 0; i < p->n; i++)
        if (p->columns[i] >= g->n_names && cells[p->columns[i]].len > 0) return true;
    return false;
}

static void print_part(const struct grid *g, FILE *out, bool coloured, const struct part *p,
                       const size_t *widths, bool is_first)
{
    if (!is_first) fputc('\n', out);
    print_row(g, out, coloured, p, NULL, widths);
    for (uint32_t i = 0; i < g->n_cells; i += g->n_columns)
        if (is_first || says_something(g, p, g->cells + i))
            print_row(g, out, coloured, p, g->cells + i, widths);
}

/* ---- one cell per line, for very narrow terminals ---- */

static void print_lines(const struct grid *g, FILE *out, bool coloured, const size_t *widths)
{
    size_t head = 0;

    for (uint32_t i = 0; i < g->n_columns; i++)
        if (widths[i] > 0 && strlen(g->columns[i].head) > head) head = strlen(g->columns[i].head);
    for (uint32_t i = 0; i < g->n_cells; i++) {
        const struct grid_cell *cell = &g->cells[i];
        const uint32_t column = i % g->n_columns;
        if (i > 0 && column == 0) fputc('\n', out);
        if (cell->len == 0 || widths[column] == 0) continue;
        fprintf(out, "  %-*s  ", (int)head, g->columns[column].head);
        tone_set(out, coloured, cell->tone);
        const struct bytes text = cell_text(g, cell);
        fwrite(text.at, 1, text.len, out);
        tone_set(out, coloured, TONE_PLAIN);
        fputc('\n', out);
    }
}

/* ---- choosing the layout ---- */

static void measure(const struct grid *g, size_t widths[GRID_COLUMNS_MAX])
{
    check(g->n_cells % g->n_columns == 0);
    for (uint32_t i = 0; i < g->n_cells; i++) {
        const uint32_t column = i % g->n_columns;
        if (g->cells[i].len > widths[column]) widths[column] = g->cells[i].len;
    }
    for (uint32_t i = 0; i < g->n_columns; i++) {
        const size_t head = strlen(g->columns[i].head);
        if ((widths[i] > 0 || g->n_cells == 0) && head > widths[i]) widths[i] = head;
    }
}

static size_t width_of(const struct grid *g, const size_t *widths)
{
    size_t width = 0;

    for (uint32_t i = 0; i < g->n_columns; i++)
        width += widths[i] == 0 ? 0 : GAP + widths[i];
    return width;
}

static bool is_narrow(const struct grid *g, const size_t *widths)
{
    return g->width > 0 && width_of(g, widths) > g->width;
}

/* Omits GRID_EXTRA columns, from right to left, until the table fits. Returns whether any
 * column was omitted. */
static bool leave_out_extras(const struct grid *g, size_t widths[GRID_COLUMNS_MAX])
{
    bool left_out = false;

    for (uint32_t i = g->n_columns; i-- > 0;) {
        const bool too_wide = g->extras_width > 0 && width_of(g, widths) > g->extras_width;
        if (!too_wide && !is_narrow(g, widths)) break;
        if ((g->columns[i].kind & GRID_EXTRA) == 0 || widths[i] == 0) continue;
        widths[i] = 0;
        left_out = true;
    }
    return left_out;
}

static struct part part_of_names(const struct grid *g, const size_t *widths)
{
    struct part p = {.n = 0};

    for (uint32_t i = 0; i < g->n_names; i++)
        add(&p, i, widths);
    return p;
}

bool grid_print(const struct grid *g, FILE *out, bool coloured)
{
    size_t widths[GRID_COLUMNS_MAX] = {0}; /* A width of 0 omits the column. */
    bool left_out = false, is_first = true;

    measure(g, widths);
    if (!g->all) left_out = leave_out_extras(g, widths);
    struct part p = part_of_names(g, widths);
    const size_t names = p.width;
    for (uint32_t i = g->n_names; i < g->n_columns && is_narrow(g, widths); i++)
        if (names > g->width / 2 || names + GAP + widths[i] > g->width) {
            print_lines(g, out, coloured, widths);
            return !left_out;
        }
    for (uint32_t i = g->n_names; i < g->n_columns; i++) {
        if (g->width > 0 && widths[i] > 0 && p.width + GAP + widths[i] > g->width) {
            print_part(g, out, coloured, &p, widths, is_first);
            p = part_of_names(g, widths);
            is_first = false;
        }
        add(&p, i, widths);
    }
    print_part(g, out, coloured, &p, widths, is_first);
    return !left_out;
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
    size_t at = indent;

    for (bool first = true; *text != 0; first = false) {
        const size_t len = strcspn(text, " ");
        if (!first && width > 0 && at + 1 + len > width) {
            fprintf(out, "\n%*s", (int)indent, "");
            at = indent;
        } else if (!first) {
            fputc(' ', out);
            at++;
        }
        print_escaped(out, (struct bytes){(const uint8_t *)text, len});
        at += len;
        text += len + (text[len] == ' ');
    }
}

void grid_free(struct grid *g)
{
    free(g->cells);
    free(g->text);
    *g = (struct grid){.columns = g->columns, .n_columns = g->n_columns};
}
