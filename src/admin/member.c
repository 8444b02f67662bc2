/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the members of the cluster and their profiles. See member.h. */
#include "admin/member.h"

#include "admin/admin.h"

struct status_member *status_get_member(struct server *s, struct server_id id)
{
    struct hmap *members = &s->admin->members;
    struct status_member *m = hmap_find(members, id.v);

    if (m != NULL) return m;
    m = mem_alloc_zeroed(s->mem, sizeof *m);
    m->profile = buf_new(s->mem);
    hmap_put(members, id.v, m);
    return m;
}

struct status_profile status_server_profile(const struct server *s, struct server_id id)
{
    const struct status_member *m = hmap_find(&s->admin->members, id.v);
    struct status_record record;

    if (m == NULL) return (struct status_profile){0};
    struct cursor in = cursor_of(buf_bytes(&m->profile));
    return status_record_next(&in, &record) ? record.as.profile : (struct status_profile){0};
}

struct bytes status_http_address(const struct server *s, struct server_id id)
{
    if (id.v == s->identity.server.v) return s->config.advertise_http;
    return status_server_profile(s, id).http;
}
