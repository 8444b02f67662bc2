/* SPDX-License-Identifier: Apache-2.0 */
/* This file parses CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO. The tracking
 * itself is in pubsub/tracking.h. */
#include "base/text.h"
#include "client/client.h"

enum { OPTIN_OR_OPTOUT = TRACKING_OPTIN | TRACKING_OPTOUT, PREFIX_SHOWN_MAX = 128 };

/* The names of the CLIENT TRACKING options, in the order of the bits of enum
 * tracking_flag. */
static const char *const flag_names[] = {"bcast", "optin", "optout", "noloop"};
enum { N_TRACKING_FLAGS = sizeof flag_names / sizeof *flag_names };

/* ---- TRACKING ---- */

struct tracking_options {
    uint32_t flags;
    struct client_ctx *redirect_target;
    /* The key prefixes for CLIENT TRACKING BCAST: first those that the client already
     * has, and from offset `new_prefixes_offset` those that this command adds. */
    struct buf prefixes;
    size_t new_prefixes_offset;
};

/* parse_redirect_option(), parse_tracking_options() and check_tracking_mode() return an error text,
 * or NULL on success. */
static const char *parse_redirect_option(const struct server *s, struct bytes text,
                                         struct tracking_options *o)
{
    int64_t id;

    if (o->redirect_target != NULL)
        return "ERR A client can only redirect to a single other client";
    if (!parse_i64(text, &id)) return error_by_code(ERROR_NOT_INT)->text;
    for (struct client *c = s->client->last; c != NULL && o->redirect_target == NULL; c = c->prev)
        if (c->client_ctx.id == (uint64_t)id) o->redirect_target = &c->client_ctx;
    return o->redirect_target != NULL ? NULL
                                      : "ERR The client ID you want redirect to does not exist";
}

static const char *parse_tracking_options(const struct server *s, const struct bytes *args,
                                          uint32_t n_args, struct tracking_options *o)
{
    const char *error = NULL;

    for (uint32_t i = 3; error == NULL && i < n_args; i++) {
        uint32_t bit = 0;
        while (bit < N_TRACKING_FLAGS && !bytes_equal_nocase(args[i], flag_names[bit]))
            bit++;
        if (bit < N_TRACKING_FLAGS)
            o->flags |= 1u << bit;
        else if (i + 1 < n_args && bytes_equal_nocase(args[i], "redirect"))
            error = parse_redirect_option(s, args[++i], o);
        else if (i + 1 == n_args || !bytes_equal_nocase(args[i], "prefix"))
            error = error_by_code(ERROR_SYNTAX)->text;
        else if (o->prefixes.len + args[++i].len >= TRACKING_PREFIX_BYTES_MAX)
            error = "ERR too many prefixes: at most 8 KB in total for one client";
        else
            buf_put_blob(&o->prefixes, args[i]);
    }
    return error;
}

static const char *check_tracking_mode(const struct tracker *t, const struct tracking_options *o)
{
    const bool bcast = (o->flags & TRACKING_BCAST) != 0;
    const uint32_t before = t != NULL ? t->flags : o->flags;

    if (!bcast && o->prefixes.len > o->new_prefixes_offset)
        return "ERR PREFIX option requires BCAST mode to be enabled";
    if (((before ^ o->flags) & TRACKING_BCAST) != 0)
        return "ERR You can't switch BCAST mode on/off before disabling tracking for this "
               "client, and then re-enabling it with a different mode.";
    if (bcast && (o->flags & OPTIN_OR_OPTOUT) != 0)
        return "ERR OPTIN and OPTOUT are not compatible with BCAST";
    if ((o->flags & OPTIN_OR_OPTOUT) == OPTIN_OR_OPTOUT)
        return "ERR You can't specify both OPTIN mode and OPTOUT mode";
    if (((before | o->flags) & OPTIN_OR_OPTOUT) == OPTIN_OR_OPTOUT)
        return "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this "
               "client, and then re-enabling it with a different mode.";
    return NULL;
}

static int quoted_prefix_len(struct bytes prefix)
{
    return (int)(prefix.len < PREFIX_SHOWN_MAX ? prefix.len : PREFIX_SHOWN_MAX);
}

/* Replies with an error and returns true if `prefix` overlaps one of `others`. */
static bool refuse_if_prefix_overlaps(struct client_ctx *c, struct bytes prefix,
                                      struct cursor others, const char *which)
{
    struct bytes other;

    while (get_blob(&others, &other)) {
        if (memcmp(prefix.at, other.at, prefix.len < other.len ? prefix.len : other.len) != 0)
            continue;
        client_reply_errorf(c->server, c,
                            "ERR Prefix '%.*s' overlaps with %s prefix '%.*s'. Prefixes for a "
                            "single client must not overlap.",
                            quoted_prefix_len(prefix), (const char *)prefix.at, which,
                            quoted_prefix_len(other), (const char *)other.at);
        return true;
    }
    return false;
}

static void enable_tracking(struct server *s, struct client_ctx *c,
                            const struct tracking_options *o)
{
    const struct bytes all = o->prefixes.len > 0 ? buf_bytes(&o->prefixes) : BYTES_OF("");
    const struct bytes added = {all.at + o->new_prefixes_offset, all.len - o->new_prefixes_offset};
    struct cursor in = cursor_of(added);
    struct bytes prefix;

    while (get_blob(&in, &prefix))
        if (refuse_if_prefix_overlaps(c, prefix, (struct cursor){all.at, added.at},
                                      "an existing") ||
            refuse_if_prefix_overlaps(c, prefix, in, "another provided"))
            return;
    tracking_enable(s, c, o->flags, o->redirect_target);
    /* The empty prefix matches all keys. */
    if ((o->flags & TRACKING_BCAST) != 0 && added.len == 0) {
        c->tracker->prefixes.len = 0;
        buf_put_blob(&c->tracker->prefixes, BYTES_OF(""));
    }
    buf_put(&c->tracker->prefixes, added.at, added.len);
    pubsub_reply_after_peer_acks(s, c);
}

void client_tracking_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                             uint32_t n_args)
{
    const bool on = bytes_equal_nocase(args[2], "on");
    struct tracking_options o = {.prefixes = buf_new(s->mem)};

    if (c->tracker != NULL) buf_put(&o.prefixes, c->tracker->prefixes.at, c->tracker->prefixes.len);
    o.new_prefixes_offset = o.prefixes.len;
    const char *error = parse_tracking_options(s, args, n_args, &o);
    if (error == NULL && on) error = check_tracking_mode(c->tracker, &o);
    if (error != NULL) {
        client_reply_error(s, c, error);
    } else if (on) {
        enable_tracking(s, c, &o);
    } else if (bytes_equal_nocase(args[2], "off")) {
        tracking_disable(s, c);
        client_reply_simple(s, c, "OK");
    } else {
        client_reply_error_code(s, c, ERROR_SYNTAX);
    }
    buf_free(&o.prefixes);
}

/* ---- CACHING, GETREDIR, TRACKINGINFO ---- */

void client_caching_command(struct server *s, struct client_ctx *c, struct bytes word)
{
    struct tracker *t = c->tracker;
    struct reply r = immediate_reply_begin(c);
    const bool yes = bytes_equal_nocase(word, "yes");

    if (t == NULL) {
        reply_error(&r, "ERR CLIENT CACHING can be called only when the client is in tracking "
                        "mode with OPTIN or OPTOUT mode enabled");
    } else if (!yes && !bytes_equal_nocase(word, "no")) {
        reply_error(&r, error_by_code(ERROR_SYNTAX)->text);
    } else if ((t->flags & (yes ? TRACKING_OPTIN : TRACKING_OPTOUT)) == 0) {
        reply_errorf(&r, "ERR CLIENT CACHING %s is only valid when tracking is enabled in %s mode.",
                     yes ? "YES" : "NO", yes ? "OPTIN" : "OPTOUT");
    } else {
        t->has_caching_flag = true;
        reply_ok(&r);
    }
    immediate_reply_end(s, c);
}

void client_getredir_command(struct server *s, struct client_ctx *c)
{
    client_reply_int(s, c, tracking_redirect(c->tracker));
}

static void reply_tracking_flags(struct reply *r, const struct tracker *t)
{
    const char *names[N_TRACKING_FLAGS + 3] = {t != NULL ? "on" : "off"};
    uint32_t n = 1;

    for (uint32_t bit = 0; t != NULL && bit < N_TRACKING_FLAGS; bit++) {
        const uint32_t flag = t->flags & 1u << bit;
        if (flag != 0) names[n++] = flag_names[bit];
        if ((flag & OPTIN_OR_OPTOUT) != 0 && t->has_caching_flag)
            names[n++] = flag == TRACKING_OPTIN ? "caching-yes" : "caching-no";
    }
    if (t != NULL && t->target == NULL) names[n++] = "broken_redirect";
    reply_set(r, n);
    for (uint32_t i = 0; i < n; i++)
        reply_bulk_str(r, names[i]);
}

static void reply_tracking_info(struct reply *r, const struct tracker *t)
{
    const struct bytes all = t != NULL ? buf_bytes(&t->prefixes) : BYTES_OF("");
    struct bytes prefix;
    uint64_t n = 0;

    reply_map(r, 3);
    reply_bulk_str(r, "flags");
    reply_tracking_flags(r, t);
    reply_map_field_int(r, "redirect", tracking_redirect(t));
    reply_bulk_str(r, "prefixes");
    for (struct cursor in = cursor_of(all); get_blob(&in, &prefix);)
        n++;
    reply_array(r, n);
    for (struct cursor in = cursor_of(all); get_blob(&in, &prefix);)
        reply_bulk(r, prefix);
}

void client_trackinginfo_command(struct server *s, struct client_ctx *c)
{
    struct reply r = immediate_reply_begin(c);

    reply_tracking_info(&r, c->tracker);
    immediate_reply_end(s, c);
}
