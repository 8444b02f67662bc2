/* SPDX-License-Identifier: Apache-2.0 */
/* Sends probes and replies to them. See probe.h. */
#include <stdio.h>

#include "base/hash.h"
#include "peer/peer_state.h"

/* A cluster that has connected to this server as one of its members prevents the creation of a new
 * cluster for this long. That is twice the 5 s within which members retry an unreachable member. */
enum { CLAIM_VALID_MS = 10000 };

/* ---- the list ---- */

static void insert_sorted(struct probes *probes, struct bytes address)
{
    uint32_t i = probes->n++;

    check(probes->n <= SERVER_JOIN_MAX);
    for (; i > 0 && bytes_compare(address, probes->at[i - 1].address) < 0; i--)
        probes->at[i].address = probes->at[i - 1].address;
    probes->at[i].address = address;
}

void probes_init(struct server *s)
{
    const struct bytes list = s->config.join;

    if (list.len == 0 || memchr(list.at, ',', list.len) == NULL) return;
    struct probes *probes = s->peer->probes = mem_alloc_zeroed(s->mem, sizeof *probes);
    for (size_t start = 0, i = 0; i <= list.len; i++) {
        if (i < list.len && list.at[i] != ',') continue;
        insert_sorted(probes, (struct bytes){list.at + start, i - start});
        start = i + 1;
    }
    for (uint32_t i = 0; i < probes->n; i++)
        probes->list_hash = hash64_seed(probes->at[i].address, probes->list_hash);
}

void probes_free(struct server *s)
{
    if (s->peer->probes != NULL) mem_free(s->mem, s->peer->probes, sizeof *s->peer->probes);
}

struct probes *probes_get(const struct server *s)
{
    return s->peer->probes;
}

/* ---- probing ---- */

void probe_copy_text(char *out, size_t out_bytes, struct bytes text)
{
    const size_t len = text.len < out_bytes ? text.len : out_bytes - 1;

    for (size_t i = 0; i < len; i++)
        out[i] = (char)(text.at[i] >= ' ' && text.at[i] <= '~' ? text.at[i] : '?');
    out[len] = 0;
}

void probes_start_round(struct server *s, bool sends_init)
{
    struct probes *probes = s->peer->probes;

    check(probes->n_open == 0);
    probes->n_open = probes->n;
    probes->sends_init = sends_init;
    for (uint32_t i = 0; i < probes->n; i++) {
        struct probe *p = &probes->at[i];
        *p = (struct probe){.address = p->address, .is_open = true};
        peer_dial_address(s, p->address)->probe = p;
    }
}

void probe_record_result(struct server *s, const struct peer_conn *c, enum probe_result result,
                         struct bytes text)
{
    if (c->probe == NULL || !c->probe->is_open) return;
    c->probe->is_open = false;
    c->probe->result = result;
    probe_copy_text(c->probe->text, sizeof c->probe->text, text);
    s->peer->probes->n_open--;
}

/* Records the result, and closes and frees the connection. Returns false. */
static bool finish_probe(struct server *s, struct peer_conn *c, enum probe_result result,
                         struct bytes text)
{
    probe_record_result(s, c, result, text);
    peer_conn_close(s, c, "probed");
    return false;
}

static void send_probe(struct server *s, struct peer_conn *c, const struct probe_body *b)
{
    const size_t at = peer_frame_begin(s, c, FRAME_PROBE, &c->out);

    probe_encode(&c->out, b);
    frame_end(&c->out, at);
}

static bool on_handshake_done(struct server *s, struct peer_conn *c)
{
    const struct probes *probes = s->peer->probes;

    if (c->probe->cluster.v != 0) return finish_probe(s, c, PROBE_MEMBER, BYTES_OF(""));
    if (c->feature < META_FEATURE_BOOTSTRAP)
        return finish_probe(s, c, PROBE_OBJECTS, BYTES_OF("runs an older version of sennit"));
    c->state = PEER_UP;
    send_probe(s, c,
               &(struct probe_body){.list_hash = probes->list_hash,
                                    .flag = probes->sends_init && c->probe == probes->at});
    return true;
}

static bool on_hello(struct server *s, struct peer_conn *c, const struct frame *f,
                     const struct hello *h)
{
    c->has_hello = true;
    proof_record_peer_hello(s, c, f, h);
    c->probe->cluster = f->cluster;
    c->probe->incarnation = f->incarnation;
    probe_copy_text(c->probe->name, sizeof c->probe->name, h->name);
    if (s->config.secret.len == 0) return on_handshake_done(s, c);
    proof_send(s, c);
    return true;
}

bool probe_on_frame(struct server *s, struct peer_conn *c, const struct frame *f)
{
    struct hello hello;
    struct probe_body reply;

    if (f->kind == FRAME_REFUSED && f->body.len > 0) {
        const struct bytes why = {f->body.at + 1, f->body.len - 1};
        (void)peer_adjust_announced_level(s, c, (enum refusal_reason)f->body.at[0], why);
        return finish_probe(s, c, PROBE_NO_REPLY, why);
    }
    if (f->kind == FRAME_HELLO && !c->has_hello && hello_decode(f->body, &hello))
        return on_hello(s, c, f, &hello);
    if (f->kind == FRAME_PROOF && c->has_hello && c->state != PEER_UP)
        return proof_accept(s, c, f->body)
                   ? on_handshake_done(s, c)
                   : finish_probe(s, c, PROBE_NO_REPLY, BYTES_OF("wrong cluster secret"));
    if (f->kind != FRAME_PROBE || c->state != PEER_UP || !probe_decode(f->body, &reply))
        return finish_probe(s, c, PROBE_NO_REPLY, BYTES_OF("unexpected reply"));
    if (reply.list_hash != s->peer->probes->list_hash)
        return finish_probe(s, c, PROBE_OBJECTS, BYTES_OF("has a different --join list"));
    return finish_probe(s, c, reply.flag ? PROBE_OBJECTS : PROBE_NO_CLUSTER, reply.text);
}

/* ---- being probed ---- */

void probes_on_member_hello(struct server *s, const struct peer_conn *c, const struct frame *f,
                            const struct hello *h)
{
    struct probes *probes = s->peer->probes;

    if (probes == NULL || c->dialed || f->cluster.v == 0 ||
        !bytes_equal(h->to_name, bytes_of_str(s->identity.name)))
        return;
    probes->claimed_at = s->now;
    probe_copy_text(probes->claimed_by, sizeof probes->claimed_by, h->name);
}

/* Returns whether this server knows that a cluster exists, and if so writes the evidence to `out`.
 * A pending join request counts, because its reply may make this server a member. */
static bool knows_cluster(const struct server *s, char out[PROBE_TEXT_MAX])
{
    const struct probes *probes = s->peer->probes;

    if (s->identity.cluster.v != 0 || s->peer->join_conn != NULL) {
        snprintf(out, PROBE_TEXT_MAX, "is joining a cluster");
        return true;
    }
    if (probes->claimed_at.ns == 0 ||
        s->now.ns >= probes->claimed_at.ns + CLAIM_VALID_MS * NS_PER_MS)
        return false;
    snprintf(out, PROBE_TEXT_MAX,
             "is a member of the cluster of server '%s', which must be added to --join",
             probes->claimed_by);
    return true;
}

bool probe_on_request(struct server *s, struct peer_conn *c, const struct frame *f)
{
    struct probes *probes = s->peer->probes;
    struct probe_body request, reply = {.list_hash = 0};
    char objection[PROBE_TEXT_MAX];

    if (c->dialed || c->has_join_request || c->id.v != 0 || !probe_decode(f->body, &request))
        return peer_refuse(s, c, "unexpected or malformed probe");
    if (probes != NULL) {
        reply.list_hash = probes->list_hash;
        reply.flag = knows_cluster(s, objection);
        reply.text = bytes_of_str(reply.flag ? objection : probes->problem);
        if (request.flag && request.list_hash == probes->list_hash &&
            f->incarnation.v != s->incarnation.v)
            probes->received_init = true;
    }
    /* Allow only one request per connection, so that unread replies cannot pile up. */
    c->has_join_request = true;
    send_probe(s, c, &reply);
    return true;
}
