/* SPDX-License-Identifier: Apache-2.0 */
/* Stores and groups the entries of the ACL log. See acl_log.h. */
#include "context/acl_log.h"

#include "context/context.h"

/* A denial increments the count of an equal log entry if that entry is among the newest
 * GROUP_ENTRIES and was updated within GROUP_MS. The values are those of Redis. */
enum { GROUP_ENTRIES = 10, GROUP_MS = 60000 };

static struct bytes truncate_text(struct bytes text)
{
    if (text.len > ACL_LOG_TEXT_MAX) text.len = ACL_LOG_TEXT_MAX;
    return text;
}

void acl_log_trim(struct server *s, uint32_t entries_max)
{
    while (s->acl_log.n > entries_max) {
        struct acl_log_entry *e = (void *)s->acl_log.entries.first;

        check(e != NULL);
        dlist_remove(&s->acl_log.entries, &e->link);
        s->acl_log.n--;
        buf_free(&e->username);
        buf_free(&e->client);
        mem_free(s->mem, e, sizeof *e + private_names_for(e->object, VIEWER_CLUSTER).len);
    }
}

/* Unlinks and returns a recent log entry that equals this denial. If there is none, returns a new
 * entry, which is not linked into the log either. */
static struct acl_log_entry *unlink_or_create_entry(struct server *s, enum acl_log_reason reason,
                                                    enum acl_log_context context,
                                                    struct bytes object, struct bytes username)
{
    struct acl_log_entry *e = (void *)s->acl_log.entries.last;

    for (uint32_t i = 0; e != NULL && i < GROUP_ENTRIES; i++, e = (void *)e->link.prev) {
        if (e->reason != reason || e->context != context || s->wall.ms - e->updated.ms > GROUP_MS ||
            !bytes_equal(private_names_for(e->object, VIEWER_CLUSTER), object) ||
            !bytes_equal(buf_bytes(&e->username), username))
            continue;
        dlist_remove(&s->acl_log.entries, &e->link);
        return e;
    }
    s->acl_log.n++;
    e = mem_alloc(s->mem, sizeof *e + object.len);
    *e = (struct acl_log_entry){
        .id = s->acl_log.next_id++,
        .reason = reason,
        .context = context,
        .created = s->wall,
        .object = {{(const uint8_t *)(e + 1), object.len}},
        .username = buf_new(s->mem),
        .client = buf_new(s->mem),
    };
    if (object.len > 0) memcpy(e + 1, object.at, object.len);
    buf_put(&e->username, username.at, username.len);
    return e;
}

void acl_log_add(struct server *s, const struct client_ctx *c, enum acl_log_reason reason,
                 enum acl_log_context context, struct bytes object, struct bytes username)
{
    struct acl_log_entry *e = unlink_or_create_entry(s, reason, context, truncate_text(object),
                                                     truncate_text(username));

    s->stats.acl_denied[reason]++;
    e->count++;
    e->updated = s->wall;
    e->client.len = 0;
    if (s->acl_log.describe_client != NULL) s->acl_log.describe_client(s, c, &e->client);
    dlist_append(&s->acl_log.entries, &e->link);
    acl_log_trim(s, s->config.limits.acl_log_max);
}
