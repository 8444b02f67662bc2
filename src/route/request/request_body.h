/* SPDX-License-Identifier: Apache-2.0 */
/* The body of a request: its header, watched keys and commands, in the format of forward_encode().
 *
 * A request is decoded when some code first needs its commands. A request with a million arguments
 * would then stall the event loop, so request_prepare() does the work beforehand, in steps:
 *
 *  1. It copies the parts that request_append() has taken over into the body.
 *  2. It decodes the body.
 *  3. It checks that the request's shard serves all keys.
 *
 * A request that needs more than one step is "large". A large request keeps the results while it
 * waits, so that a retry takes constant time. The other functions never fail for lack of
 * preparation: they first do the steps that remain. */
#pragma once

#include "base/coroutine.h"
#include "route/request/request.h"
#include "route/route.h"

/* A position in the sequence of a request's watched keys and the keys of its commands. */
struct key_cursor {
    uint32_t watch, command, arg;
};

struct decoded_request {
    struct forward header;
    /* The commands and watched keys, in the form that struct shard_request needs. The parameters of
     * FORWARD_BLOCK are in watches[0], which `n_watches` does not count. */
    const struct command **commands;
    const struct bytes **args;
    uint32_t *n_args;
    struct shard_watch *watches;
    uint32_t n_commands, n_watches;
    /* Some kinds of request, such as FORWARD_PREPARE, encode their parameters as a first command.
     * `commands` does not include that command. */
    const struct bytes *parameters;
    uint32_t n_parameters;
    uint64_t command_flags; /* The union of the commands' flags. */
    /* All commands are known and have the right number of arguments. Otherwise the sender runs
     * another version, and the request counts as having no commands and no watched keys. */
    bool is_valid;
    bool is_large;
    struct block *arrays_block; /* Owns the arrays of a large request once it is prepared. */

    /* ---- private to request_body.c ---- */
    bool is_complete, is_malformed;
    struct buf arrays;  /* Holds the arrays above, followed by all arguments. */
    struct cursor rest; /* The bytes that are not decoded yet. */
    uint32_t next_watch, next_command, n_args_left;
    /* The keys before `checked` belong to `checked_group` in the metadata of `checked_version`. */
    struct key_cursor checked;
    struct group_id checked_group;
    uint64_t checked_version;
};

/* One command with its arguments. */
struct parsed_command {
    const struct command *command;
    const struct bytes *args;
    uint32_t n_args;
};

/* Copying this many bytes counts as the work for one argument. */
enum { REQUEST_BYTES_PER_ARG = 64 };

/* Returns how many arguments one step of a large command or request handles. */
static inline uint32_t request_args_per_step(const struct server *s)
{
    return 2 * s->config.limits.multi_work_max;
}

/* Decodes the next command that this server has encoded with forward_put_command(). The array of
 * arguments is stored in `scratch`. */
static inline struct parsed_command command_decode_next(struct cursor *in, struct buf *scratch)
{
    const struct command *container;
    uint32_t n = 0;

    check(forward_get_n_args(in, &n));
    scratch->len = 0;
    struct bytes *args = (void *)buf_extend(scratch, n * sizeof *args);
    for (uint32_t i = 0; i < n; i++) {
        coroutine_charge(scratch->mem, 1);
        check(get_blob(in, &args[i]));
    }
    return (struct parsed_command){command_find(args, n, &container), args, n};
}

/* ---- building and storing ---- */

/* Appends `part` to the body and leaves `part` empty. A request takes at most two parts, and
 * nothing may be appended to the body after them. */
void request_append(const struct server *s, struct request *r, struct buf *part);
/* Returns the size of the body, including the parts that are not copied yet. */
static inline size_t request_body_bytes(const struct request *r)
{
    return r->body.len + r->parts[0].len + r->parts[1].len - r->copied_bytes;
}
/* Makes a received message the body of `r`, without a copy. `header` is the result of
 * forward_decode_header(). Returns false if the body is small and malformed. */
MUST_USE bool request_borrow_body(struct server *s, struct request *r,
                                  const struct peer_message *message, const struct forward *header);
/* Called when the request enters `state`. Makes a borrowed body independent of the receive buffer,
 * and frees the decoded form unless a retry of a large request needs it. */
void request_retain_body(struct request *r, enum request_state state);
/* Moves the body into a reference-counted block, unless it is in one. */
void request_share_body(struct request *r);
/* Frees the body, and takes ownership of `body` instead. */
void request_replace_body(struct request *r, struct buf body);
/* Frees the decoded form, which invalidates the result of request_decode(). */
void request_discard_decoded(struct request *r);

/* ---- decoding ---- */

/* Does the next step of the preparation. Returns false if steps remain. The request must then wait,
 * and is retried soon. */
MUST_USE bool request_prepare(struct server *s, struct request *r);
/* Returns the decoded request, which is valid until the request changes its state or its body. */
const struct decoded_request *request_decode(struct request *r);
/* Like request_decode(), but returns NULL if decoding would take more than one step. */
const struct decoded_request *request_try_decode(const struct server *s, struct request *r);
/* Returns whether `d` is a command that visits every shard, such as KEYS, and would miss keys that
 * have moved from `group` to a keyspace that the sender did not know. */
bool request_predates_adoption(const struct meta *m, struct group_id group,
                               const struct decoded_request *d);
/* Returns whether the request's group serves all its keys, according to this server's cluster
 * metadata. The sender may not know yet that a keyspace was created or dropped. */
bool request_keys_belong_to_group(const struct server *s, struct request *r);
/* Sets `group` to the group that serves all keys of `r`, according to the current cluster metadata.
 * That is r->group if the metadata has no shard for the keys, or if `r` has no keys and r->group is
 * still in service. Returns false if the keys are in different shards. */
bool request_find_group_of_keys(const struct server *s, struct request *r, struct group_id *group);
