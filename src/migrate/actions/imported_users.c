/* SPDX-License-Identifier: Apache-2.0 */
/* Implements imported_users.h. */
#include "migrate/actions/imported_users.h"

#include "backup/metadata.h"
#include "base/hash.h"
#include "libclient/reply_text.h"
#include "libclient/report.h"
#include "meta/users.h"
#include "migrate/apply/provenance.h"

struct entry {
    struct bytes name;
    uint64_t created_revision, definition;
};

static bool next_entry(struct cursor *in, struct entry *e)
{
    return get_blob(in, &e->name) && get_u64(in, &e->created_revision) &&
           get_u64(in, &e->definition);
}

static void put_entry(struct buf *entries, struct entry e)
{
    buf_put_blob(entries, e.name);
    buf_put_u64(entries, e.created_revision);
    buf_put_u64(entries, e.definition);
}

static bool find_entry(const struct imported_users *u, struct bytes name, struct entry *out)
{
    for (struct cursor in = cursor_of(buf_bytes(&u->entries)); next_entry(&in, out);)
        if (bytes_equal(out->name, name)) return true;
    return false;
}

bool imported_users_contain(const struct imported_users *u, struct bytes name)
{
    return find_entry(u, name, &(struct entry){0});
}

/* Reads sennit's users, and keeps only the entries that match a user. */
static bool match_entries(struct imported_users *u)
{
    struct buf entries = buf_new(u->entries.mem);
    bool is_denied = false;
    struct meta_user user;
    struct entry e;

    u->existing.len = 0;
    if (!metadata_dump_users(u->link, &u->existing, &is_denied))
        return print_failure("cannot read sennit's users: %s", u->link->error);
    u->is_available &= !is_denied && meta_users_is_valid(buf_bytes(&u->existing));
    for (struct cursor in = cursor_of(buf_bytes(&u->entries));
         u->is_available && next_entry(&in, &e);)
        if (meta_users_find(buf_bytes(&u->existing), e.name, &user) &&
            (e.created_revision != 0 ? e.created_revision == user.created_revision
                                     : e.definition == hash64(user.encoded)))
            put_entry(&entries, (struct entry){e.name, user.created_revision, e.definition});
    buf_free(&u->entries);
    u->entries = entries;
    return true;
}

bool imported_users_open(struct imported_users *u, struct cluster_link *link,
                         const struct import_options *options, struct mem *mem)
{
    struct buf record = buf_new(mem);

    *u = (struct imported_users){.applier = apply_open(options, "users", NULL), .link = link};
    u->entries = u->existing = u->created = u->replaced = u->deleted = record;
    if (u->applier == NULL) return false;
    u->is_available = provenance_load(u->applier, PROVENANCE_USERS, &record);
    if (record.len > 0) {
        u->has_ended = record.at[0] != 0;
        buf_put(&u->entries, record.at + 1, record.len - 1);
    }
    buf_free(&record);
    return match_entries(u);
}

void imported_users_close(struct imported_users *u)
{
    apply_close(u->applier);
    buf_free(&u->entries);
    buf_free(&u->existing);
    buf_free(&u->created);
    buf_free(&u->replaced);
    buf_free(&u->deleted);
}

static bool store_entries(struct imported_users *u)
{
    struct buf record = buf_new(u->entries.mem);

    buf_put_u8(&record, u->has_ended);
    buf_put(&record, u->entries.at, u->entries.len);
    const bool ok = provenance_store(u->applier, PROVENANCE_USERS, buf_bytes(&record));
    if (!ok) print_problem("cannot record the imported users: %s", apply_error(u->applier));
    buf_free(&record);
    return ok;
}

bool imported_users_set_ended(struct imported_users *u, bool has_ended)
{
    if (u->has_ended == has_ended) return true;
    u->has_ended = has_ended;
    return store_entries(u);
}

/* ---- changing the users ---- */

/* Sends ACL RESTORE with the users of `wanted` that `names` lists, in the same order. */
static bool restore_users(struct imported_users *u, struct bytes wanted, struct bytes names,
                          bool replace)
{
    if (names.len == 0) return true;
    struct buf payload = buf_new(u->entries.mem);
    struct cursor in = meta_users_cursor(wanted);
    struct bytes name = next_token(&names, '\n');
    struct meta_user user;

    buf_put(&payload, wanted.at, (size_t)(in.at - wanted.at));
    for (const uint8_t *start = in.at; meta_users_next(&in, &user); start = in.at) {
        if (!bytes_equal(user.name, name)) continue;
        buf_put(&payload, start, (size_t)(in.at - start));
        name = next_token(&names, '\n');
    }
    const bool ok = metadata_add_users(u->link, &payload, replace) != NULL;
    if (!ok) print_problem("cannot create the users: %s", u->link->error);
    buf_free(&payload);
    return ok;
}

static bool create_users(struct imported_users *u, struct bytes wanted)
{
    struct meta_user user, unused;

    for (struct cursor in = meta_users_cursor(wanted); meta_users_next(&in, &user);) {
        if (meta_users_find(buf_bytes(&u->existing), user.name, &unused)) continue;
        put_entry(&u->entries, (struct entry){user.name, 0, hash64(user.encoded)});
        buf_put_line(&u->created, user.name);
    }
    return u->created.len == 0 ||
           (store_entries(u) && restore_users(u, wanted, buf_bytes(&u->created), false) &&
            match_entries(u) && store_entries(u));
}

static bool replace_users(struct imported_users *u, struct bytes wanted)
{
    struct buf entries = buf_new(u->entries.mem);
    struct meta_user user;
    struct entry e;

    for (struct cursor in = meta_users_cursor(wanted); meta_users_next(&in, &user);)
        if (find_entry(u, user.name, &e) && e.definition != hash64(user.encoded))
            buf_put_line(&u->replaced, user.name);
    if (u->replaced.len == 0) return true;
    for (struct cursor in = cursor_of(buf_bytes(&u->entries)); next_entry(&in, &e);) {
        if (meta_users_find(wanted, e.name, &user)) e.definition = hash64(user.encoded);
        put_entry(&entries, e);
    }
    buf_free(&u->entries);
    u->entries = entries;
    return restore_users(u, wanted, buf_bytes(&u->replaced), true) && store_entries(u);
}

/* The entries of the deleted users stay, and match no user. */
static bool delete_users(struct imported_users *u, struct bytes wanted)
{
    struct meta_user unused;
    struct entry e;

    for (struct cursor in = cursor_of(buf_bytes(&u->entries)); next_entry(&in, &e);) {
        if (meta_users_find(wanted, e.name, &unused)) continue;
        if (!metadata_delete_user(u->link, u->entries.mem, e.name))
            return print_failure("cannot delete a user: %s", u->link->error);
        buf_put_line(&u->deleted, e.name);
    }
    return true;
}

bool imported_users_write(struct imported_users *u, struct bytes wanted,
                          struct user_changes allowed)
{
    return (!allowed.creates || create_users(u, wanted)) &&
           (!allowed.replaces || replace_users(u, wanted)) &&
           (!allowed.deletes || delete_users(u, wanted));
}
