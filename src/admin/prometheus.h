/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the Prometheus text format, version 0.0.4. A family is a metric name with its
 * type and help text. A sample is one line: the name, labels and a value.
 *
 *      prometheus_start_family(&p, "sennit_peer_up", "gauge", "whether ...");
 *      prometheus_push_label(&p, "peer", name);
 *      prometheus_write_integer(&p, 1);
 *
 * Labels apply to all following samples until prometheus_pop_labels() removes them. A
 * scrape can have 20,000 samples, so the writers avoid printf(). */
#pragma once

#include "base/buf.h"
#include "base/stats/histogram.h"

struct prometheus {
    struct buf *out;
    struct buf labels; /* The current labels, each followed by a comma. */
    struct bytes name;
    /* The type and help text of the family, or NULL once they have been written. */
    const char *type, *help;
};

/* Returns a writer that appends to `out`. */
struct prometheus prometheus_new(struct buf *out);
/* Frees the writer, but not its output. */
void prometheus_free(struct prometheus *p);

/* Starts a family, without labels. A family that gets no sample is omitted. `help` must
 * contain no backslash or newline. */
void prometheus_start_family(struct prometheus *p, const char *name, const char *type,
                             const char *help);
/* Adds a label. `value` may contain any bytes. Control characters and bytes that are not
 * UTF-8 appear as text such as \xff. Returns the argument for prometheus_pop_labels() that
 * removes this label and all later ones. */
size_t prometheus_push_label(struct prometheus *p, const char *name, struct bytes value);
/* Removes labels; see prometheus_push_label(). */
static inline void prometheus_pop_labels(struct prometheus *p, size_t mark)
{
    p->labels.len = mark;
}

/* Writes a sample whose value is already formatted. */
void prometheus_write_sample(struct prometheus *p, struct bytes value);
/* Writes a sample with an integer value. */
void prometheus_write_integer(struct prometheus *p, uint64_t value);
/* Writes a sample with an integer value and one more label. */
void prometheus_write_labelled(struct prometheus *p, const char *label, const char *text,
                               uint64_t value);
/* Writes a sample with a duration, converted to seconds. */
void prometheus_write_seconds(struct prometheus *p, uint64_t ns);
/* Writes the buckets, the sum and the count of a histogram. */
void prometheus_write_histogram(struct prometheus *p, const struct duration_histogram *h);
