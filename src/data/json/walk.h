/* SPDX-License-Identifier: Apache-2.0 */
/* Visits a node and all its descendants in document order, without recursion.
 *
 *      struct json_walk walk;
 *      struct json_visit visit;
 *
 *      json_walk_start(&walk, source, &node, mem);
 *      while (json_walk_next(&walk, &visit))
 *              ...
 *      json_walk_free(&walk);
 *
 * A scalar is visited once. A container is visited before its children, and again after them with
 * `is_end` set. The walk of a scalar allocates nothing. */
#pragma once

#include "data/json/source.h"

/* Arrays are read in batches, so that a walk needs little memory for a long array. */
enum { JSON_WALK_BATCH_ELEMENTS = 128 };

struct json_visit {
    struct json_node node;
    bool is_end;    /* This is the second visit of a container. */
    bool is_member; /* The node is below the start, and its parent is an object. */
    uint32_t depth; /* 0 for the node at which the walk started. */
    uint64_t index; /* The node's index among the children of its parent, or 0 at the start. */
};

struct json_walk {
    struct json_source *source;
    struct json_visit last;
    bool has_started;
    bool enters_last; /* The next step reads the children of `last`. */
    struct buf open;  /* The containers between the start and the current node. */
    struct buf nodes; /* The children that have been read from those containers. */
};

/* Starts a walk at `node`. The walk's memory comes from `mem`. */
void json_walk_start(struct json_walk *walk, struct json_source *source,
                     const struct json_node *node, struct mem *mem);
/* Stores the next visit in `*visit`. Returns false at the end of the walk. */
bool json_walk_next(struct json_walk *walk, struct json_visit *visit);
/* Skips the children and the second visit of the container that was just visited. */
void json_walk_skip(struct json_walk *walk);
void json_walk_free(struct json_walk *walk);
