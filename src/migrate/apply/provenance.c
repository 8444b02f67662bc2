/* SPDX-License-Identifier: Apache-2.0 */
/* Implements provenance.h. */
#include "migrate/apply/provenance.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "migrate/apply/apply_state.h"

/* Sends MIRROR LOAD if `record` is NULL, and otherwise MIRROR STORE. */
static const struct resp_value *call_for_record(struct applier *a, enum provenance_kind kind,
                                                const struct bytes *record)
{
    const struct resp_value *info = APPLY_CALL(a, 0, "KEYSPACE", "INFO", "default");
    char name[48];

    if (info == NULL) return NULL;
    const struct resp_value *database = value_map_get(info, "database");
    snprintf(name, sizeof name, "default:{import}%c%016" PRIx64, kind,
             hash64(bytes_of_str(a->position_name)));
    const struct bytes args[] = {BYTES_OF("MIRROR"),
                                 bytes_of_str(record != NULL ? "STORE" : "LOAD"),
                                 bytes_of_str(name), record != NULL ? *record : BYTES_OF("")};
    return apply_call(a, database != NULL ? (unsigned)database->integer : 0, args,
                      record != NULL ? 4 : 3);
}

bool provenance_load(struct applier *a, enum provenance_kind kind, struct buf *out)
{
    const struct resp_value *reply = call_for_record(a, kind, NULL);

    if (reply != NULL) buf_put(out, reply->text.at, reply->text.len);
    return reply != NULL;
}

bool provenance_store(struct applier *a, enum provenance_kind kind, struct bytes record)
{
    return call_for_record(a, kind, &record) != NULL;
}
