/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the helpers that the stream commands share. Private to src/data.
 *
 *     struct stream s;
 *     if (!stream_open(&s, call, key)) return;
 *     if (stream_select_group(&s, name)) stream_put_pending(&s, id, &pending);
 *     stream_close(&s);
 *
 * The current group is the consumer group that stream_select_group() selected last. A
 * pending entry has been delivered to a consumer but not acknowledged. stream_tree.h
 * describes the storage and defines the terms head and scope.
 *
 * A function that parses arguments replies with an error before it returns false. As in
 * elements.h, any change invalidates all walks and all elements found before. */
#pragma once

#include "data/collection/blocking.h"
#include "data/collection/elements.h"
#include "data/stream/stream_position.h"

/* Maximum number of entries that one command delivers or claims per stream. Each delivery
 * writes a pending entry, and the event loop is blocked until all are done. */
enum { STREAM_DELIVERIES_MAX = 10000 };

struct stream {
    struct elements e;
    const struct command_call *call;
    const struct tree *tree;
    struct stream_head head;
    struct bytes group_name; /* Name of the current consumer group. */
    struct stream_group group;
    struct buf value;            /* Scratch buffer for encoding a value. */
    enum error_code reply_error; /* The error, if the reply has reached a limit. */
};

/* Opens the stream at `key`. An absent key reads as an empty stream. Returns false after
 * replying with an error. */
bool stream_open(struct stream *s, const struct command_call *call, struct bytes key);
/* Frees the memory of an open stream. */
void stream_close(struct stream *s);
/* Returns whether the stream's key exists. */
bool stream_exists(const struct stream *s);
/* Emits the effect that stores an entry, group, consumer or pending entry. */
void stream_put_element(struct stream *s, const struct stream_key *key, struct bytes value);
/* Removes an entry, group, consumer or pending entry, and returns whether it existed. */
bool stream_remove_element(struct stream *s, const struct stream_key *key);
/* Implements XDEL and XACK. Removes the IDs in the arguments from index `at` on, and
 * replies with the number removed. `scope` selects what to remove: the stream's entries,
 * or a consumer group's pending entries. */
void stream_remove_id_args(struct stream *s, struct stream_key scope, uint32_t at);

/* ---- References of consumer groups (stream_references.c) ---- */
/* What happens if a command removes an entry that a group has not read or not acknowledged. */
enum reference_policy {
    REFERENCES_UNSPECIFIED = 0, /* The same as REFERENCES_KEEP. */
    REFERENCES_KEEP,            /* KEEPREF: the groups keep their pending entries. */
    REFERENCES_DELETE,          /* DELREF: the pending entries are removed too. */
    REFERENCES_PROTECT,         /* ACKED: the entry is not removed. */
};
/* Returns the policy that `word` names, or REFERENCES_UNSPECIFIED. */
enum reference_policy stream_parse_reference_policy(struct bytes word);
/* Returns whether the policy is DELREF or ACKED. */
static inline bool stream_policy_examines_groups(enum reference_policy policy)
{
    return policy == REFERENCES_DELETE || policy == REFERENCES_PROTECT;
}

/* A trim with DELREF or ACKED. */
struct reference_trim {
    enum reference_policy policy;
    uint64_t max_removed;
    uint64_t max_examined; /* Only this many of the oldest entries are candidates. */
    bool is_by_length;
};
/* Returns whether the trim is within the size limits of a write, and whether an import can rely on
 * its result. If not, replies with an error. */
bool stream_check_reference_trim(struct stream *s, const struct reference_trim *t);
/* Trims the stream, and returns the number of removed entries. */
uint64_t stream_trim_by_references(struct stream *s, const struct reference_trim *t);

/* ---- Blocking reads ---- */
/* Implements blocking_parse() for XREAD and XREADGROUP. */
bool stream_parse_blocking(const struct command_call *call, struct blocking_call *b);
/* Implements blocking_count_servable() for streams. */
uint64_t stream_count_servable(const struct command_call *call, const struct wait_condition *d,
                               bool has_waited);

/* ---- Arguments ---- */
/* Replies that the subcommand of `container` is unknown or has wrong arguments, and
 * returns false. */
bool stream_reply_subcommand_error(const struct command_call *call, const char *container);
/* Parses a stream ID, and returns whether it is valid. Does not reply. */
MUST_USE bool stream_id_parse(struct bytes text, struct stream_id *id);
/* Parses argument `at` as a stream ID. */
bool stream_parse_id_arg(const struct command_call *call, uint32_t at, struct stream_id *id);
/* Parses argument `at` as the start or end of a range, and converts it to an inclusive
 * ID. Also accepts "-", "+" and the exclusive form "(id". */
bool stream_parse_range_arg(const struct command_call *call, uint32_t at, bool is_end,
                            struct stream_id *id);
/* Checks that the group or consumer name in argument `at` is not too long. */
bool stream_check_name_arg(const struct command_call *call, uint32_t at);
/* Returns whether argument `at` is `word` and is followed by another argument. */
bool stream_is_option(const struct command_call *call, uint32_t at, const char *word);

/* ---- Replies ---- */
struct stream_range {
    struct stream_id from, to; /* Both ends are inclusive. */
    uint64_t max_entries;
    bool backwards;
};

/* Replies with an ID in the form "ms-seq". */
void stream_reply_id(struct reply *r, struct stream_id id);
/* Returns whether the reply may grow by an element of `bytes` bytes. If not, sets
 * s->reply_error, and all later calls return false too. */
bool stream_check_reply_space(struct stream *s, uint64_t bytes);
/* Replies with an entry's ID and fields. Returns false and writes nothing if the reply
 * has reached a limit. */
bool stream_reply_entry(struct stream *s, struct stream_id id, const struct tree_element *entry);
/* Writes the entries in a range to the reply, without an array header, and returns their
 * number. */
uint64_t stream_reply_range(struct stream *s, const struct stream_range *range);
/* Moves the end of the reply, from offset `from`, to the earlier offset `to`. This allows
 * writing an array's header after its elements, when their number is known. */
void stream_reply_move_tail(struct reply *r, size_t from, size_t to);
/* Inserts the header of an array of `n` elements at offset `at` of the reply. */
void stream_reply_insert_array(struct reply *r, size_t at, uint64_t n);
/* If the reply has reached a limit (s->reply_error), replaces it from offset `start` with
 * that error. */
void stream_reply_finish(const struct stream *s, size_t start);

/* ---- The current consumer group ---- */
/* Makes the named group the current group, and returns whether it exists. */
bool stream_select_group(struct stream *s, struct bytes name);
/* Works like stream_select_group(), but replies with the NOGROUP error `error` if the group
 * does not exist. */
bool stream_require_group(struct stream *s, struct bytes name, enum error_code error);
/* Returns whether `group` has delivered or skipped the stored entry `id`. In MODE multi that may be
 * true of an entry after the last delivered ID. The stream must not have changed since `group` was
 * decoded, unless group->position points to a copy. */
bool stream_group_has_passed(const struct stream *s, const struct stream_group *group,
                             struct stream_id id, const struct tree_element *entry);
/* Emits the effect that stores s->group. */
void stream_put_group(struct stream *s);
/* Returns the key in the stream's tree under which a pending entry is indexed by its
 * consumer. */
struct stream_key stream_consumer_pending_key(const struct stream *s, struct bytes consumer,
                                              struct stream_id id);
/* Finds a pending entry of the current group. If there is none, zeroes *out and returns
 * false. */
bool stream_find_pending(const struct stream *s, struct stream_id id, struct stream_pending *out);
/* Emits the effect that stores a pending entry of the current group. */
void stream_put_pending(struct stream *s, struct stream_id id,
                        const struct stream_pending *pending);
/* Records that a consumer asked for entries, and creates the consumer if needed. `active`
 * means that the consumer received entries. */
void stream_touch_consumer(struct stream *s, struct bytes name, bool active);
/* Returns the ms elapsed since `since_ms`. The result is never negative, even if a
 * previous leader's clock was ahead. */
int64_t stream_idle_ms(const struct stream *s, int64_t since_ms);

struct rdb_splitter;
struct result_set;
/* These functions implement `copy`, `has_element` and `split` of struct tree_type (type.h). */
bool stream_copy_to_result(struct result_set *g, struct bytes key, enum item_type type);
bool stream_has_element(struct elements *e, uint64_t rank, struct bytes field, struct bytes value);
bool stream_split(const struct rdb_splitter *base);
