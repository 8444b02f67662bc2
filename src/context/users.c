/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the users that this server enforces, and looks them up. See users.h. */
#include "context/users.h"

#include "meta/users.h"

/* ---- lookups ---- */

static const struct user_entry *search_user_entry(const struct users *u, struct bytes name)
{
    uint32_t low = 0, high = u->n;

    while (low < high) {
        const uint32_t middle = low + (high - low) / 2;
        const int order = bytes_compare(u->entries[middle].user->name, name);
        if (order == 0) return &u->entries[middle];
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return NULL;
}

const struct user_entry *users_find_entry(const struct server *s, struct bytes name)
{
    return search_user_entry(s->users, name);
}

const struct acl_user *users_find(const struct server *s, struct bytes name)
{
    const struct user_entry *entry = users_find_entry(s, name);

    return entry == NULL ? NULL : entry->user;
}

const struct acl_user *users_default(const struct server *s)
{
    return users_find(s, META_USER_DEFAULT);
}

bool users_require_login(const struct server *s)
{
    const struct acl_user *user = users_default(s);

    return !user->enabled || !user->nopass;
}

/* ---- building the users ---- */

static void apply_rule(struct mem *mem, struct acl_user *user, struct bytes rule)
{
    struct buf error = buf_new(mem);
    const bool is_applied = acl_user_apply_rules(user, &rule, 1, &error);

    check(is_applied);
    buf_free(&error);
}

static void add_password(struct mem *mem, struct acl_user *user, struct bytes password)
{
    struct buf rule = buf_new(mem);

    if (password.len == 0) return;
    meta_users_put_hash_rule(&rule, '#', password);
    apply_rule(mem, user, buf_bytes(&rule));
    buf_free(&rule);
}

static bool users_are_equal(struct mem *mem, const struct acl_user *a, const struct acl_user *b)
{
    struct buf first = buf_new(mem), second = buf_new(mem);

    acl_user_encode(a, &first);
    acl_user_encode(b, &second);
    const bool equal = bytes_equal(buf_bytes(&first), buf_bytes(&second));
    buf_free(&first);
    buf_free(&second);
    return equal;
}

/* Builds the user `default` from `record`, with the passwords from this server's password files.
 * Returns the existing user if nothing has changed, and NULL if the record is unreadable. */
static struct acl_user *build_default_user(const struct server *s, struct bytes record)
{
    const struct user_entry *current = users_find_entry(s, META_USER_DEFAULT);
    struct acl_user *user = meta_users_load_user(s->mem, record, META_USER_DEFAULT);

    if (user == NULL) return NULL;
    if (s->config.password.len > 0) {
        apply_rule(s->mem, user, BYTES_OF("resetpass"));
        add_password(s->mem, user, s->config.password);
        add_password(s->mem, user, s->config.password_second);
    }
    if (current == NULL || !users_are_equal(s->mem, current->user, user)) return user;
    acl_user_free(user);
    return current->user;
}

static bool append_user_entry(const struct server *s, struct users *next, struct user_entry entry)
{
    if (entry.user == NULL) return false;
    const struct user_entry *current = users_find_entry(s, entry.user->name);

    entry.usage = current != NULL ? current->usage : mem_alloc_zeroed(s->mem, sizeof *entry.usage);
    next->entries[next->n++] = entry;
    return true;
}

/* Adds a stored user to `next`. An unchanged user is shared with the current set, so that
 * a change decodes and disturbs only the users that it affects. */
static bool append_stored_user(const struct server *s, struct users *next, struct meta_user stored)
{
    const struct user_entry *current = users_find_entry(s, stored.name);
    const bool is_same = current != NULL && bytes_equal(current->encoded, stored.encoded);

    return append_user_entry(
        s, next,
        (struct user_entry){.user = is_same ? current->user
                                            : acl_user_decode(s->mem, stored.name, stored.encoded),
                            .created = stored.created_revision,
                            .encoded = stored.encoded});
}

/* Fills next->entries from next->enforced, or from the initial users if that record is empty.
 * Returns false if a user is unreadable. */
static bool build_user_entries(const struct server *s, struct users *next)
{
    const struct bytes record = next->enforced.len > 0 ? buf_bytes(&next->enforced)
                                                       : s->config.initial_users;
    struct meta_user stored;
    bool ok = true;

    next->capacity = 1;
    for (struct cursor in = meta_users_cursor(record); meta_users_next(&in, &stored);)
        next->capacity++;
    next->entries = mem_alloc(s->mem, next->capacity * sizeof *next->entries);
    for (struct cursor in = meta_users_cursor(record); ok && meta_users_next(&in, &stored);)
        if (bytes_compare(stored.name, META_USER_DEFAULT) < 0)
            ok = append_stored_user(s, next, stored);
    ok = ok &&
         append_user_entry(s, next, (struct user_entry){.user = build_default_user(s, record)});
    for (struct cursor in = meta_users_cursor(record); ok && meta_users_next(&in, &stored);)
        if (bytes_compare(stored.name, META_USER_DEFAULT) > 0)
            ok = append_stored_user(s, next, stored);
    return ok;
}

/* Frees the entries, the record and the users of `set`, except the users that are also in
 * `retained`. */
static void free_user_set(struct mem *mem, struct users *set, const struct users *retained)
{
    for (uint32_t i = 0; i < set->n; i++) {
        struct acl_user *user = set->entries[i].user;
        const struct user_entry *other = search_user_entry(retained, user->name);
        if (other == NULL) mem_free(mem, set->entries[i].usage, sizeof *set->entries[i].usage);
        if (other == NULL || other->user != user) acl_user_free(user);
    }
    mem_free(mem, set->entries, set->capacity * sizeof *set->entries);
    buf_free(&set->enforced);
}

bool users_enforce(struct server *s, struct bytes record)
{
    struct users previous = *s->users, next = *s->users;

    if (!meta_users_is_valid(record)) return false;
    next.n = 0;
    next.enforced = buf_new(s->mem);
    buf_put(&next.enforced, record.at, record.len);
    if (!build_user_entries(s, &next)) {
        free_user_set(s->mem, &next, &previous);
        return false;
    }
    *s->users = next;
    if (previous.n > 0) next.on_change(s);
    free_user_set(s->mem, &previous, &next);
    return true;
}

void users_on_password_change(struct server *s)
{
    const bool is_readable = users_enforce(s, buf_bytes(&s->users->enforced));

    check(is_readable);
}

/* ---- lifecycle ---- */

void users_init(struct server *s, void (*on_change)(struct server *s))
{
    s->users = mem_alloc(s->mem, sizeof *s->users);
    *s->users = (struct users){
        .enforced = buf_new(s->mem),
        .admin = meta_users_load_user(s->mem, BYTES_OF(""), META_USER_DEFAULT),
        .nobody = acl_user_new(s->mem, META_USER_DEFAULT),
        .on_change = on_change,
        .committed = buf_new(s->mem),
        .saving = buf_new(s->mem),
    };
    users_on_password_change(s);
}

void users_free(struct server *s)
{
    struct users *u = s->users;

    free_user_set(s->mem, u, &(struct users){.n = 0});
    acl_user_free(u->admin);
    acl_user_free(u->nobody);
    buf_free(&u->committed);
    buf_free(&u->saving);
    mem_free(s->mem, u, sizeof *u);
}
