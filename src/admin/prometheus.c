/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the writer of the Prometheus text format. See prometheus.h. */
#include "admin/prometheus.h"

#include "base/ids.h"
#include "base/text.h"
#include "base/utf8.h"

enum { SECONDS_TEXT_MAX = 2 * I64_TEXT_MAX };

struct prometheus prometheus_new(struct buf *out)
{
    return (struct prometheus){.out = out, .labels = buf_new(out->mem)};
}

void prometheus_free(struct prometheus *p)
{
    buf_free(&p->labels);
}

void prometheus_start_family(struct prometheus *p, const char *name, const char *type,
                             const char *help)
{
    p->name = bytes_of_str(name);
    p->type = type;
    p->help = help;
    p->labels.len = 0;
}

size_t prometheus_push_label(struct prometheus *p, const char *name, struct bytes value)
{
    struct buf *out = &p->labels;
    const size_t mark = out->len;

    buf_put(out, name, strlen(name));
    buf_put(out, "=\"", 2);
    for (size_t at = 0, len; at < value.len; at += len) {
        const uint8_t c = value.at[at];
        uint32_t code = c;
        len = c < 0x80 ? 1 : utf8_decode((struct bytes){value.at + at, value.len - at}, &code);
        if (c == '"' || c == '\\' || c == '\n') {
            buf_put_u8(out, '\\');
            buf_put_u8(out, c == '\n' ? 'n' : c);
        } else if (len == 0 || utf8_is_control(code)) {
            buf_putf(out, "\\\\x%02x", c);
            len = 1;
        } else {
            for (size_t i = 0; i < len; i++)
                buf_put_u8(out, value.at[at + i]);
        }
    }
    buf_put(out, "\",", 2);
    return mark;
}

static uint8_t *copy_and_advance(uint8_t *to, struct bytes from)
{
    memcpy(to, from.at, from.len);
    return to + from.len;
}

/* Writes one line. `suffix` is appended to the family's name. */
static void put_sample_line(struct prometheus *p, struct bytes suffix, struct bytes value)
{
    const size_t labels_len = p->labels.len > 0 ? p->labels.len + 1 : 0;

    if (p->help != NULL)
        buf_putf(p->out, "# HELP %s %s\n# TYPE %s %s\n", (const char *)p->name.at, p->help,
                 (const char *)p->name.at, p->type);
    p->help = p->type = NULL;
    uint8_t *at = buf_extend(p->out, p->name.len + suffix.len + labels_len + value.len + 2);
    at = copy_and_advance(copy_and_advance(at, p->name), suffix);
    if (labels_len > 0) {
        *at++ = '{';
        at = copy_and_advance(at, buf_bytes(&p->labels));
        at[-1] = '}';
    }
    *at++ = ' ';
    *copy_and_advance(at, value) = '\n';
}

static struct bytes integer_text(char text[I64_TEXT_MAX], uint64_t value)
{
    return (struct bytes){(const uint8_t *)text, format_i64(text, (int64_t)(value & INT64_MAX))};
}

/* Formats a duration as an exact decimal number of seconds. */
static struct bytes seconds_text(char text[SECONDS_TEXT_MAX], uint64_t ns)
{
    size_t len = format_i64(text, (int64_t)(ns / NS_PER_SEC));

    if (ns % NS_PER_SEC != 0) {
        /* Add one second to the fraction, so that its leading zeros are printed. Then overwrite the
         * extra digit 1 with the decimal point. */
        const size_t point = len;
        len += format_i64(text + point, (int64_t)(NS_PER_SEC + ns % NS_PER_SEC));
        text[point] = '.';
        while (text[len - 1] == '0')
            len--;
    }
    return (struct bytes){(const uint8_t *)text, len};
}

void prometheus_write_sample(struct prometheus *p, struct bytes value)
{
    put_sample_line(p, BYTES_OF(""), value);
}

void prometheus_write_integer(struct prometheus *p, uint64_t value)
{
    char text[I64_TEXT_MAX];

    prometheus_write_sample(p, integer_text(text, value));
}

void prometheus_write_seconds(struct prometheus *p, uint64_t ns)
{
    char text[SECONDS_TEXT_MAX];

    prometheus_write_sample(p, seconds_text(text, ns));
}

void prometheus_write_histogram(struct prometheus *p, const struct duration_histogram *h)
{
    char text[SECONDS_TEXT_MAX];
    uint64_t count = 0;

    for (uint32_t i = 0; i < HISTOGRAM_BUCKETS; i++) {
        const struct bytes limit = i + 1 < HISTOGRAM_BUCKETS
                                       ? seconds_text(text, histogram_limit_ns(i))
                                       : BYTES_OF("+Inf");
        const size_t mark = prometheus_push_label(p, "le", limit);
        count += h->buckets[i];
        put_sample_line(p, BYTES_OF("_bucket"), integer_text(text, count));
        prometheus_pop_labels(p, mark);
    }
    put_sample_line(p, BYTES_OF("_sum"), seconds_text(text, h->sum_ns));
    put_sample_line(p, BYTES_OF("_count"), integer_text(text, count));
}

void prometheus_write_labelled(struct prometheus *p, const char *label, const char *text,
                               uint64_t value)
{
    const size_t mark = prometheus_push_label(p, label, bytes_of_str(text));

    prometheus_write_integer(p, value);
    prometheus_pop_labels(p, mark);
}
