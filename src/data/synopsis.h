/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the argument synopsis of a command (from command.def) into the argument tree
 * that COMMAND DOCS returns. Private to src/data. The syntax is:
 *
 *   word       an argument
 *   WORD       a literal token
 *   WORD word  an argument that follows a token
 *   [ ... ]    an optional group
 *   < ... >    a required group
 *   a | b      alternatives
 *   x [x ...]  x, one or more times
 *   y ...      repeats the last item, or the whole group if `]` follows */
#pragma once

#include "resp/reply.h"

enum { SYNOPSIS_NODES_MAX = 48 };

enum synopsis_kind { SYNOPSIS_ARG = 1, SYNOPSIS_TOKEN, SYNOPSIS_ONEOF, SYNOPSIS_BLOCK };

struct synopsis_node {
    enum synopsis_kind kind;
    /* The argument's name. If empty, COMMAND DOCS uses the node's keyword (`token`) or
     * the name of its first child. */
    struct bytes name;
    /* The keyword that the client types literally, such as EX, or empty if there is
     * none. */
    struct bytes token;
    bool optional, multiple;
    uint32_t n_children;
    uint32_t size; /* Number of nodes in the subtree, including this node. */
};

/* The argument tree in preorder: every node precedes its children. */
struct synopsis {
    struct synopsis_node nodes[SYNOPSIS_NODES_MAX];
    uint32_t n;
};

/* Parses a synopsis, which must be well-formed. */
void synopsis_parse(struct synopsis *s, const char *text);
/* Writes the arguments as an array of maps, in the format of COMMAND DOCS. */
void synopsis_reply(struct reply *r, const struct synopsis *s);
