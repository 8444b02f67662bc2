/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the replies to CLUSTER SLOTS and CLUSTER NODES. See cluster.h. */
#include "migrate/source/cluster.h"

#include <stdlib.h>

#include "base/hash.h"
#include "host/os/allocation.h"
#include "libclient/reply_text.h"

/* ---- CLUSTER SLOTS ---- */

/* Parses a node's host, port and id. The node that has replied keeps the address of *s. */
static bool parse_node(const struct import_source *s, const struct resp_value *node,
                       const char *own_id, struct endpoint *address, bool *is_own)
{
    if (node->kind != VALUE_ARRAY || node->n < 3) return false;
    const struct bytes host = value_text(value_array_at(node, 0));

    *is_own = bytes_equal_str(value_text(value_array_at(node, 2)), own_id);
    *address = s->target.server;
    if (*is_own) return true;
    address->port = (uint16_t)value_array_at(node, 1)->integer;
    if (host.len > 0) copy_to_str(address->host, sizeof address->host, host);
    return address->port != 0;
}

/* Adds one element of CLUSTER SLOTS: the first and last slot, the master, and the replicas. Returns
 * false if the element is malformed. */
static bool add_slot_range(const struct import_source *s, const struct resp_value *range,
                           const char *own_id, struct source_master *masters, uint32_t *n)
{
    struct endpoint address;
    bool is_source;

    if (range->kind != VALUE_ARRAY || range->n < 3) return false;
    const int64_t first = value_array_at(range, 0)->integer,
                  last = value_array_at(range, 1)->integer;
    if (first < 0 || first > last || last >= SLOTS ||
        !parse_node(s, value_array_at(range, 2), own_id, &address, &is_source))
        return false;

    uint32_t i = 0;
    while (i < *n && !source_same_address(&masters[i].address, &address))
        i++;
    if (i == SOURCE_MASTERS_MAX) return false;
    if (i == *n) masters[(*n)++] = (struct source_master){.address = address};
    masters[i].is_source = is_source;
    for (int64_t slot = first; slot <= last; slot++)
        masters[i].slots[slot / 8] |= (uint8_t)(1 << slot % 8);
    snprintf(masters[i].position_name, sizeof masters[i].position_name, "slots-%016llx",
             (unsigned long long)hash64((struct bytes){masters[i].slots, APPLY_SLOT_BITMAP_BYTES}));
    return true;
}

/* Adds the nodes of one element of CLUSTER SLOTS, as far as the list has space. */
static void add_range_nodes(const struct import_source *s, const struct resp_value *range,
                            const char *own_id, struct address_list *nodes)
{
    struct endpoint address;
    bool is_own;

    for (uint32_t i = 2; i < range->n; i++)
        if (parse_node(s, value_array_at(range, i), own_id, &address, &is_own))
            source_add_address(nodes, &address);
}

bool redis_cluster_read_masters(struct import_source *s, struct source_master *masters, uint32_t *n,
                                struct address_list *nodes)
{
    const struct resp_value *reply = SOURCE_CALL(s, "CLUSTER", "MYID");
    char own_id[64];

    *n = 0;
    if (reply == NULL) return false;
    copy_to_str(own_id, sizeof own_id, value_text(reply));
    reply = SOURCE_CALL(s, "CLUSTER", "SLOTS");
    if (reply == NULL) return false;

    FOR_ELEMENTS (range, reply) {
        if (!add_slot_range(s, range, own_id, masters, n))
            return source_fail(s, "the reply to CLUSTER SLOTS is malformed, or has "
                                  "more than 256 masters");
        if (nodes != NULL) add_range_nodes(s, range, own_id, nodes);
    }
    return true;
}

uint32_t redis_cluster_first_slot(const struct source_master *master)
{
    uint32_t slot = 0;

    while (slot + 1 < SLOTS && (master->slots[slot / 8] >> slot % 8 & 1) == 0)
        slot++;
    return slot;
}

uint64_t redis_cluster_hash_layout(const struct source_master *masters, uint32_t n)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < n; i++)
        sum += hash64(bytes_of_str(masters[i].position_name));
    return sum;
}

/* Sets *owner to the master that serves the first hash slot of `wanted`, according to *s. */
static bool read_slot_owner(struct import_source *s, const struct source_master *wanted,
                            struct source_master *owner, struct address_list *nodes)
{
    struct source_master *masters = calloc_or_exit(SOURCE_MASTERS_MAX, sizeof *masters);
    const uint32_t slot = redis_cluster_first_slot(wanted);
    uint32_t n, i = 0;

    const bool has_read = redis_cluster_read_masters(s, masters, &n, nodes);
    while (i < n && (masters[i].slots[slot / 8] >> slot % 8 & 1) == 0)
        i++;
    if (i < n) *owner = masters[i];
    free(masters);
    if (has_read && i == n) source_fail(s, "no master serves the hash slots of this import");
    return has_read && i < n;
}

/* ---- moved hash slots ---- */

static bool fail_moved_slots(struct import_source *s, const char *what)
{
    s->is_denied = s->has_moved_slots = true;
    return source_set_error(s, what, BYTES_OF("; " ADVICE_MOVED_SLOTS));
}

static bool check_no_migration(struct import_source *s)
{
    const struct resp_value *reply = SOURCE_CALL(s, "CLUSTER", "NODES");

    if (reply == NULL) return false;
    /* The node's own line has "[SLOT->-ID]" for a slot that it sends, and "[SLOT-<-ID]" for a slot
     * that it receives. */
    return !text_contains(value_text(reply), " [") ||
           fail_moved_slots(s, "a hash slot is being moved");
}

bool redis_cluster_check_slots(struct import_source *s, const struct source_master *expected,
                               bool must_be_owner)
{
    struct source_master owner;

    if (!check_no_migration(s) || !read_slot_owner(s, expected, &owner, NULL)) return false;
    if (memcmp(owner.slots, expected->slots, sizeof owner.slots) != 0)
        return fail_moved_slots(s, "hash slots have been moved");
    return owner.is_source || !must_be_owner || source_fail(s, "the node is no longer a master");
}

/* Returns the first line of CLUSTER NODES whose field number `field` contains `word`. A line is
 * "ID ADDRESS FLAGS MASTER-ID PING PONG EPOCH LINK SLOTS...". */
static struct bytes find_node_line(struct bytes text, uint32_t field, const char *word)
{
    while (text.len > 0) {
        const struct bytes line = next_token(&text, '\n');
        struct bytes rest = line;
        for (uint32_t i = 0; i < field; i++)
            next_token(&rest, ' ');
        if (text_contains(next_token(&rest, ' '), word)) return line;
    }
    return text;
}

bool redis_cluster_read_served_slots(struct import_source *s,
                                     uint8_t slots[APPLY_SLOT_BITMAP_BYTES])
{
    enum { FIELD_ID = 0, FIELD_FLAGS = 2, FIELD_MASTER_ID, FIELD_SLOTS = 8 };
    const struct resp_value *reply = check_no_migration(s) ? SOURCE_CALL(s, "CLUSTER", "NODES")
                                                           : NULL;
    char master_id[64];

    if (reply == NULL) return false;
    struct bytes line = find_node_line(value_text(reply), FIELD_FLAGS, "myself"), rest = line;
    for (uint32_t i = 0; i <= FIELD_MASTER_ID; i++)
        copy_to_str(master_id, sizeof master_id, next_token(&rest, ' '));
    if (strlen(master_id) > strlen("-"))
        line = find_node_line(value_text(reply), FIELD_ID, master_id);
    if (line.len == 0) return source_fail(s, "the reply to CLUSTER NODES lacks the master");
    memset(slots, 0, APPLY_SLOT_BITMAP_BYTES);
    for (uint32_t i = 0; line.len > 0; i++) {
        struct bytes range = next_token(&line, ' ');
        if (i < FIELD_SLOTS) continue;
        const uint64_t first = parse_number_or_zero(next_token(&range, '-'));
        const uint64_t last = range.len > 0 ? parse_number_or_zero(range) : first;
        for (uint64_t slot = first; slot <= last && slot < SLOTS; slot++)
            slots[slot / 8] |= (uint8_t)(1 << slot % 8);
    }
    return true;
}

bool redis_cluster_check_served_slots(struct import_source *s,
                                      const uint8_t expected[APPLY_SLOT_BITMAP_BYTES])
{
    uint8_t slots[APPLY_SLOT_BITMAP_BYTES];

    return redis_cluster_read_served_slots(s, slots) &&
           (memcmp(slots, expected, sizeof slots) == 0 ||
            fail_moved_slots(s, "hash slots have been moved"));
}

/* ---- failovers ---- */

static bool ask_node(struct import_source *s, const struct cli_target *node,
                     struct address_list *nodes, struct source_master *master)
{
    /* The node that has replied is asked first next time. Nodes that have left are dropped. */
    struct address_list current = {.n = 1, .at = {node->server}};
    struct source_master owner;
    const bool ok = source_open_kind(s, node, SOURCE_CLUSTER_NODE) &&
                    read_slot_owner(s, master, &owner, &current);

    source_close(s);
    if (!ok) return false;
    *nodes = current;
    master->address = owner.address;
    return true;
}

/* Asks the last known master last, because a partitioned master does not know its successor. */
bool redis_cluster_find_master(struct import_source *s, const struct cli_credentials *credentials,
                               struct address_list *nodes, struct source_master *master)
{
    for (uint32_t i = 0; i < nodes->n; i++)
        if (!source_same_address(&nodes->at[i], &master->address) &&
            ask_node(s, &(struct cli_target){nodes->at[i], credentials, NULL}, nodes, master))
            return true;
    return ask_node(s, &(struct cli_target){master->address, credentials, NULL}, nodes, master);
}
