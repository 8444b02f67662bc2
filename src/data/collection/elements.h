/* SPDX-License-Identifier: Apache-2.0 */
/* elements - what the commands on collections share.  Private to src/data.
 *
 *     struct elements e;
 *     if (!elements_open(&e, call, key, ITEM_HASH)) return;      it has answered
 *     if (elements_find(&e, name, &element)) ...
 *     elements_put(&e, name, value);
 *     elements_close(&e);
 *
 * Owner    what is found is good until the next change, which finds the collection anew
 */
#pragma once

#include "base/hmap.h"
#include "data/collection/collection.h"
#include "data/collection/field_ttl.h"
#include "data/collection/ordered_walk.h"
#include "data/eval.h"

enum { NAME_MAX = KEY_MAX - 16 }; /* of a field or member */
#define ELEMENT_MAX (VALUE_MAX - (1 << 20))

struct elements {
    const struct command_call *call;
    struct bytes key;
    enum item_type type;
    struct item
        item; /* of the key; ITEM_NONE: there is none, which reads as no elements */
    struct collection c;
    uint64_t
        past; /* fields that have expired and are there yet; no find or count shows them */
    bool is_last; /* the command's to set: nothing is asked of it after the next change */
    struct tree_pages pages;
    struct buf field; /* the key of the element at hand */
};

/* False: the key has another type, or there are no collections here; that is answered. */
bool elements_open(struct elements *e, const struct command_call *call, struct bytes key,
                   enum item_type type);
void elements_close(struct elements *e);
uint64_t elements_count(const struct elements *e);

/* For a command that changes elements which it does not name, one by one: a leader that is busy for a second loses
 * its followers, and the write.  False: so many are refused, and that is answered. */
enum { ELEMENTS_WRITE_MAX = 1 << 17 };
bool elements_may_write(const struct command_call *call, struct bytes key, uint64_t n);

/* The same for one that walks over elements or looks for them. */
enum { ELEMENTS_READ_MAX = 3000000 };
bool elements_may_read(const struct command_call *call, uint64_t n);
/* And for one that cuts a range out of a list or stream, which each replica does page by page. */
bool elements_may_trim(const struct command_call *call, uint64_t n);

/* ---- by name: of a hash, set or sorted set ---- */
bool elements_find(struct elements *e, struct bytes name,
                   struct element *out); /* but of a sorted set: */
bool elements_score(struct elements *e, struct bytes name, double *score);
void elements_put(struct elements *e, struct bytes name, struct bytes value);
/* The same of a sum.  Where many write, what was added counts; to a score it is `part`. */
void elements_add(struct elements *e, struct bytes name, struct bytes sum, int64_t delta,
                  double part);
/* False: there was none.  The last one takes the key along. */
bool elements_remove(struct elements *e, struct bytes name);

/* Of a field that is there; 0: none.  elements_put() takes it away, elements_add() does not. */
int64_t elements_deadline_ms(struct elements *e, struct bytes name);
void elements_put_deadline(struct elements *e, struct bytes name, int64_t deadline_ms);
/* Checks that the arguments from `at` on are "FIELDS numfields field [field ...]".  Returns false
 * after replying with an error, which is `too_few` if numfields is not a positive integer. */
bool elements_check_fields(const struct command_call *call, uint32_t at,
                           enum error_code too_few);
/* For a walk over a hash, by an element's key. */
bool elements_is_past(const struct elements *e, struct bytes key);

/* HDEL, SREM, ZREM; HLEN, SCARD, ZCARD, LLEN. */
void elements_remove_all(const struct command_call *call, enum item_type type);
void elements_reply_count(const struct command_call *call, enum item_type type);

/* ---- by place: `key` is the element's in the tree, and not of `e` ---- */
void elements_put_key(struct elements *e, struct bytes key, struct bytes value);
void elements_remove_key(struct elements *e, struct bytes key); /* not the last one */
/* False: so many can't go at once here.  That is answered, and `e` is closed. */
bool elements_may_cut(struct elements *e, uint64_t n);
/* Those of some ranks, from one to before another. */
void elements_cut(struct elements *e, uint64_t from, uint64_t to);

/* Keys and values, as blobs, for a key that is none yet. */
void elements_put_all(const struct command_call *call, struct bytes key,
                      enum item_type type, struct bytes all);
/* All of one key, which has this type, to another, which is none yet. */
void elements_copy(const struct command_call *call, struct bytes from, struct bytes to,
                   enum item_type type);

/* The value, wherever it lies, as a reply or appended. */
void elements_reply(const struct elements *e, struct reply *reply,
                    const struct element *element);
void elements_read(const struct elements *e, const struct element *element,
                   struct buf *out);

/* Whether the reply may get so much longer; else it is an error instead of all behind `start`. */
bool elements_room(const struct elements *e, size_t start, uint64_t bytes);

/* Appends a member to `all` as a blob, unless `index` knows it there.  Returns the place in `all` behind it. */
size_t elements_unite(const struct command_call *call, struct hmap *index,
                      struct buf *all, struct bytes member, bool *known);

/* HSCAN, SSCAN, ZSCAN: `give` replies what there is of an element, as so many values. */
typedef void elements_give(struct elements *e, struct reply *reply,
                           const struct element *element);
void elements_scan(const struct command_call *call, enum item_type type,
                   elements_give *give, uint32_t each);
/* HRANDFIELD and its like: names alone, or by `give` after the option `with`, which may be NULL. */
void elements_random(const struct command_call *call, enum item_type type,
                     const char *with, elements_give *give);
