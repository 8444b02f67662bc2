/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the snapshots of one cluster as hashes (data/feed/hasher.h). All calls block.
 *
 * A function that returns false or NULL has set `error`. A scan cannot continue after that. */
#pragma once

#include "libclient/arg_list.h"
#include "libclient/cluster_link.h"
#include "mirror/diff/key_table.h"
#include "mirror/diff/scan_cost.h"

struct scanner {
    struct mem *mem;
    enum side side;
    struct cluster_link link;
    struct hash_options options;
    const struct arg_list *prefixes; /* If not NULL, scanner_describe() lists streams with them. */
    /* If not NULL, is called before each request. */
    void (*on_progress)(void *context);
    /* If not NULL, is called before each entry of a snapshot. The result false fails the scan. */
    bool (*before_entry)(void *context, struct scanner *c);
    void *context;
    bool is_cancelled;     /* on_progress() may set this to end the retries. */
    bool is_in_snapshot;   /* The last entry that was read is not the end of its snapshot. */
    struct scan_cost cost; /* Of the requests so far. */
    char error[LINK_ERROR_MAX + 16];
    bool is_error_permanent; /* Another attempt would fail in the same way. */
};

/* What a cluster reports about a keyspace. */
struct keyspace_summary {
    bool exists, has_leader;
    struct buf streams; /* A blob with the name of each stream's full form. */
};

/* The snapshot of one stream. */
struct scan {
    struct bytes name;
    uint32_t epoch;    /* If not 0, the option EPOCH. */
    struct buf id;     /* Of the current entry. */
    int64_t commit_ms; /* Not 0 if the current entry is the last. */
    struct hashed_run *runs;
    size_t n_runs;
    struct buf run_storage, selection;
};

/* Connects. Call scanner_close() whatever the result is. */
MUST_USE bool scanner_open(struct scanner *c, struct mem *mem, enum side side,
                           const struct cli_target *address);
void scanner_close(struct scanner *c);
/* Sets `error` and returns false. */
PRINTF_LIKE(2, 3) bool scanner_fail(struct scanner *c, const char *format, ...);
/* Sends XREAD with up to 8 words of options, and repeats it after temporary errors. Returns the
 * array of entries, each a pair of an id and fields, which is valid until the next call. */
const struct resp_value *scanner_read(struct scanner *c, struct bytes name, struct bytes id,
                                      const struct bytes *options, uint32_t n_options);
/* Fills *out, whose buffer must be initialized. A missing keyspace is not a failure. */
MUST_USE bool scanner_describe(struct scanner *c, struct bytes keyspace,
                               struct keyspace_summary *out);
/* Returns the fields of a new snapshot of the catalog, which are valid until the next call. */
const struct resp_value *scanner_read_catalog(struct scanner *c);
/* Returns about the number of keys, or 0 if the cluster does not report that number. */
uint64_t scanner_estimate_keys(struct scanner *c, struct bytes keyspace);
/* Returns options with a random seed, and with buckets of about 16 keys. */
struct hash_options hash_options_for(uint64_t n_keys, bool is_exact);

struct scan scan_new(struct mem *mem, struct bytes name, uint32_t epoch);
void scan_free(struct scan *s);
/* Reads the runs of the next entry. No run is selected. */
MUST_USE bool scan_next_entry(struct scanner *c, struct scan *s);
void scan_select_run(struct scan *s, size_t i);
/* Sets *out to the keys or the effects of the selected runs, valid until the next call. */
MUST_USE bool scan_fetch_selected(struct scanner *c, struct scan *s, enum hasher_output output,
                                  struct bytes *out);

/* The output of scanners_read_keyspace(). Set either `sums` or the other two fields. */
struct scan_output {
    uint64_t *sums;        /* The hash of each bucket is added, or subtracted for the source. */
    const bool *is_wanted; /* The buckets whose keys are added to `table`. */
    struct key_table *table;
};

/* Reads the streams of `n_sides` clusters together. The snapshots then have nearly the same time,
 * however slowly they are read. Returns NULL, or the scanner that has failed. */
MUST_USE struct scanner *scanners_read_keyspace(struct scanner *sides,
                                                const struct keyspace_summary *copies, int n_sides,
                                                const struct scan_output *out);
