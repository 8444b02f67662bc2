/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the creations of a string, which creations.h describes. */
#include "crdt/creations.h"

/* Returns whether a replica at the position `a` has the write at the position `b`. */
static bool position_includes(struct server_position a, struct server_position b)
{
    return a.n_changes >= b.n_changes &&
           (a.n_writers > b.n_writers || (a.n_writers == b.n_writers && a.hash == b.hash));
}

static bool position_is_before(struct server_position a, struct server_position b)
{
    return a.n_writers != b.n_writers ? a.n_writers < b.n_writers : a.n_changes < b.n_changes;
}

static void position_add(struct server_position *p, struct dot last)
{
    p->n_writers++;
    p->n_changes += last.n;
    p->hash += (uint32_t)last.writer;
}

static void position_encode(struct buf *out, struct server_position p)
{
    buf_put_varint(out, p.n_writers);
    if (p.n_writers == 0) return;
    buf_put_varint(out, p.n_changes);
    buf_put_u32(out, p.hash);
}

static bool position_decode(struct cursor *in, struct server_position *out)
{
    *out = (struct server_position){0};
    return get_varint(in, &out->n_writers) &&
           (out->n_writers == 0 || (get_varint(in, &out->n_changes) && get_u32(in, &out->hash)));
}

static bool next_server(struct cursor *in, struct creation_server *out)
{
    return get_varint(in, &out->id) && position_decode(in, &out->seen) &&
           position_decode(in, &out->created);
}

/* Returns the entry of a server, whose positions are zero if the server is not listed. */
static struct creation_server find_server(struct bytes encoded, uint64_t id)
{
    struct creation_server s;

    for (struct cursor in = cursor_of(encoded); next_server(&in, &s);)
        if (s.id == id) return s;
    return (struct creation_server){.id = id};
}

static void add_server(struct creations *c, const struct creation_server *s)
{
    for (struct creation_server *x = c->at; x < c->at + c->n; x++) {
        if (x->id != s->id) continue;
        if (position_is_before(x->seen, s->seen)) x->seen = s->seen;
        if (x->created.n_writers == 0 ||
            (s->created.n_writers > 0 && position_is_before(s->created, x->created)))
            x->created = s->created;
        return;
    }
    if (c->n < CREATION_SERVERS_MAX) c->at[c->n++] = *s;
}

void creations_add_dot(struct creations *c, const struct version_vector *seen, struct dot dot)
{
    struct creation_server s = {.id = dot.writer >> 32};

    position_add(&s.created, dot);
    for (uint32_t i = 0; i < seen->n; i++)
        if (seen->at[i].writer >> 32 == s.id && seen->at[i].writer != dot.writer)
            position_add(&s.created, seen->at[i]);
    add_server(c, &s);
}

/* A vector is sorted, so the writers of a server are adjacent. */
void creations_add_vector(struct creations *c, const struct version_vector *seen)
{
    for (uint32_t i = seen->n; i > 0;) {
        struct creation_server s = {.id = seen->at[i - 1].writer >> 32};

        while (i > 0 && seen->at[i - 1].writer >> 32 == s.id)
            position_add(&s.seen, seen->at[--i]);
        add_server(c, &s);
    }
}

void creations_add_encoded(struct creations *c, struct bytes encoded, bool only_vector)
{
    struct creation_server s;

    for (struct cursor in = cursor_of(encoded); next_server(&in, &s);) {
        if (only_vector) s.created = (struct server_position){0};
        add_server(c, &s);
    }
}

void creations_encode(struct buf *out, const struct creations *c)
{
    for (const struct creation_server *s = c->at; s < c->at + c->n; s++) {
        buf_put_varint(out, s->id);
        position_encode(out, s->seen);
        position_encode(out, s->created);
    }
}

bool creations_are_valid(struct bytes encoded)
{
    struct cursor in = cursor_of(encoded);
    struct creation_server s;

    for (uint32_t n = 0; cursor_remaining(&in) > 0; n++)
        if (n == CREATION_SERVERS_MAX || !next_server(&in, &s)) return false;
    return true;
}

bool creations_precede(struct bytes old, struct bytes next)
{
    struct creation_server s;

    for (struct cursor in = cursor_of(old); next_server(&in, &s);)
        if (s.created.n_writers > 0 && position_includes(find_server(next, s.id).seen, s.created))
            return true;
    return false;
}

bool creations_include(struct bytes all, struct bytes some)
{
    struct creation_server s;

    for (struct cursor in = cursor_of(some); next_server(&in, &s);) {
        const struct server_position first = find_server(all, s.id).created;

        if (s.created.n_writers > 0 &&
            (first.n_writers == 0 || position_is_before(s.created, first)))
            return false;
    }
    return true;
}
